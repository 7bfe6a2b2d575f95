package annulus

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
)

// Credentials are paths of files, which the client reads again when they change. With any of them, all endpoints use TLS.
type Credentials struct {
	// CA is the PEM bundle that verifies members. Without it, the client uses the system's root certificates.
	CA string
	// TokenFile contains the token that identifies the client.
	TokenFile string
	// Cert and CertKey are the PEM certificate that identifies the client, and its private key.
	Cert, CertKey string
}

// CredentialsFromEnv returns $ANNULUS_CA, $ANNULUS_TOKEN_FILE, $ANNULUS_CERT and $ANNULUS_CERT_KEY.
func CredentialsFromEnv() Credentials {
	return Credentials{
		CA:        os.Getenv("ANNULUS_CA"),
		TokenFile: os.Getenv("ANNULUS_TOKEN_FILE"),
		Cert:      os.Getenv("ANNULUS_CERT"),
		CertKey:   os.Getenv("ANNULUS_CERT_KEY"),
	}
}

// connector has the connections and the token of a client. It never has a token for plain HTTP.
type connector struct {
	scheme string
	// transport returns a new pool after a certificate has changed. The connections of the old pool close after idleTimeout.
	transport func() *http.Transport
	token     func() string
}

func newConnector(files Credentials, endpoints []string) (*connector, error) {
	hasScheme := func(scheme string) bool {
		return slices.ContainsFunc(endpoints, func(endpoint string) bool { return strings.HasPrefix(endpoint, scheme) })
	}
	scheme := "https://"
	switch {
	case (files.Cert == "") != (files.CertKey == ""):
		return nil, errors.New("a client certificate needs both Cert and CertKey")
	case files == Credentials{} && !hasScheme("https://"):
		scheme = "http://"
	case hasScheme("http://"):
		return nil, errors.New("an http:// endpoint cannot be combined with a CA, credentials or https:// endpoints; use https://")
	}
	transport, err := reloaded(files.readTransport, files.CA, files.Cert, files.CertKey)
	if err != nil {
		return nil, err
	}
	token, err := reloaded(files.readToken, files.TokenFile)
	if err != nil {
		return nil, err
	}
	return &connector{scheme: scheme, transport: transport, token: token}, nil
}

// reloaded calls read now, and returns a function that calls it again if a file has changed.
func reloaded[T any](read func() (T, error), paths ...string) (func() T, error) {
	var mutex sync.Mutex
	loaded := statFiles(paths)
	value, err := read()
	return func() T {
		current := statFiles(paths)
		mutex.Lock()
		defer mutex.Unlock()
		if !slices.EqualFunc(loaded, current, isUnchanged) {
			// During a rotation, a file can be missing or incomplete. The last valid value stays in use.
			if fresh, err := read(); err == nil {
				loaded, value = current, fresh
			}
		}
		return value
	}, err
}

func statFiles(paths []string) (files []os.FileInfo) {
	for _, path := range paths {
		if path == "" {
			continue
		}
		if file, err := os.Stat(path); err == nil {
			files = append(files, file)
		}
	}
	return files
}

func isUnchanged(a, b os.FileInfo) bool {
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}

// withoutPath removes the path from an error, because the caller may have passed a token or a key in its place.
func withoutPath(err error) error {
	if failed := (*os.PathError)(nil); errors.As(err, &failed) {
		return failed.Err
	}
	return err
}

func (c Credentials) readToken() (string, error) {
	if c.TokenFile == "" {
		return "", nil
	}
	content, err := os.ReadFile(c.TokenFile)
	if err != nil {
		return "", fmt.Errorf("cannot read the token file: %w", withoutPath(err))
	}
	token := strings.TrimSpace(string(content))
	if !isHeaderText(token) {
		return "", fmt.Errorf("the token file %s must contain one line of ASCII characters without spaces", c.TokenFile)
	}
	return token, nil
}

func (c Credentials) readTransport() (*http.Transport, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CA != "" {
		bundle, err := readPEM(c.CA)
		if err != nil {
			return nil, fmt.Errorf("cannot read the CA file: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(bundle) {
			return nil, fmt.Errorf("the CA file %s contains no PEM certificate", c.CA)
		}
	}
	if c.Cert != "" {
		pair, err := readKeyPair(c.Cert, c.CertKey)
		if err != nil {
			return nil, fmt.Errorf("cannot read the client certificate %s and its key: %w", c.Cert, withoutPath(err))
		}
		// With config.Certificates, a certificate of another CA would be left out without an error.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return newTransport(config), nil
}

// tlsRejection returns an error if one side rejected the handshake, so that no member has read the request. With TLS 1.3, the alert about
// a client certificate arrives after the request was sent.
func tlsRejection(err error, isConnected bool) error {
	var alert *net.OpError
	isAlert := errors.As(err, &alert) && alert.Op == "remote error"
	switch {
	// Package tls does not export the type of received alerts.
	case isAlert && (strings.Contains(alert.Err.Error(), "certificate") || strings.Contains(alert.Err.Error(), "error decrypting message")):
		return fmt.Errorf("the member rejected the client certificate (%w)", alert.Err)
	case !isConnected && (isAlert || errors.As(err, new(*tls.CertificateVerificationError))):
		return fmt.Errorf("the TLS handshake failed (%w); check the CA and the host name", err)
	}
	return nil
}
