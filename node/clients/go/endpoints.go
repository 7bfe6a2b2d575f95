package annulus

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
)

// defaultEndpoint is the client port of the first member on this machine.
const defaultEndpoint = "127.0.0.1:7070"

// endpointsFromEnv returns the endpoints in $ANNULUS_ENDPOINT, or else the default.
func endpointsFromEnv() (endpoints []string) {
	for endpoint := range strings.SplitSeq(os.Getenv("ANNULUS_ENDPOINT"), ",") {
		if endpoint = strings.TrimSpace(endpoint); endpoint != "" {
			endpoints = append(endpoints, endpoint)
		}
	}
	if len(endpoints) == 0 {
		return []string{defaultEndpoint}
	}
	return endpoints
}

// addressOf returns the host and the port of an endpoint.
func addressOf(endpoint string) (string, error) {
	address, isHTTPS := strings.CutPrefix(strings.TrimSuffix(endpoint, "/"), "https://")
	if !isHTTPS {
		address = strings.TrimPrefix(address, "http://")
	}
	switch {
	case strings.Contains(endpoint, "@"):
		return "", errors.New("an endpoint cannot contain credentials; use a token file")
	case strings.Contains(endpoint, ","):
		return "", fmt.Errorf("the endpoint %q has a comma; pass each endpoint as a separate argument", endpoint)
	case !isAddress(address):
		return "", fmt.Errorf("the endpoint %q must be host:port, such as %s", endpoint, defaultEndpoint)
	}
	return address, nil
}

// isAddress reports whether a text has the form host:port.
func isAddress(address string) bool {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" || strings.ContainsAny(address, "/?#@") {
		return false
	}
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return false
	}
	_, err = url.Parse("http://" + address)
	return err == nil
}
