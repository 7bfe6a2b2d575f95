// Package annulus is a client of Annulus, a distributed key-value store with leases, locks and transactions.
//
// The client fails over between members, and retries requests when that is safe. The caller must handle the remaining errors, according to
// the kind of the [Error].
package annulus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

const (
	// defaultEndpoint is the client port of the first member on this machine.
	defaultEndpoint = "127.0.0.1:7070"
	// defaultTimeout limits an operation with all of its requests.
	defaultTimeout = 10 * time.Second
)

// Client is a client of one store. It is safe for concurrent use, and reuses its connections.
type Client struct{ writes }

// Item is a key with its value.
type Item struct {
	Key   string
	Value []byte
	// Version increases with each change of the key.
	Version uint64
	// TTL is the remaining time of the key. It is 0 if the key does not expire.
	TTL time.Duration
}

// New returns a client of the store that these endpoints belong to, such as "127.0.0.1:7070". One member is enough. The client uses the
// next one if it fails. Without endpoints, the client uses those in $ANNULUS_ENDPOINT, separated by commas, or else 127.0.0.1:7070.
//
// The client uses [CredentialsFromEnv]. With an "https://" endpoint, all endpoints use TLS. Nothing is sent before the first operation.
func New(endpoints ...string) (*Client, error) {
	return NewWithCredentials(CredentialsFromEnv(), endpoints...)
}

// NewWithCredentials is like [New], with these credentials in place of those in the environment.
func NewWithCredentials(credentials Credentials, endpoints ...string) (*Client, error) {
	if len(endpoints) == 0 {
		for _, endpoint := range strings.Split(os.Getenv("ANNULUS_ENDPOINT"), ",") {
			if endpoint = strings.TrimSpace(endpoint); endpoint != "" {
				endpoints = append(endpoints, endpoint)
			}
		}
	}
	if len(endpoints) == 0 {
		endpoints = []string{defaultEndpoint}
	}
	servers := &servers{}
	for _, endpoint := range endpoints {
		if strings.Contains(endpoint, "@") {
			return nil, invalid("new client", "an endpoint cannot contain credentials; use a token file")
		}
		host, isHTTPS := strings.CutPrefix(strings.TrimSuffix(endpoint, "/"), "https://")
		if !isHTTPS {
			host = strings.TrimPrefix(host, "http://")
		}
		if name, port, err := net.SplitHostPort(host); err != nil || name == "" || port == "" || strings.ContainsAny(host, "/?# ") {
			return nil, invalid("new client", "the endpoint %q must be host:port, such as %s", endpoint, defaultEndpoint)
		}
		servers.hosts = append(servers.hosts, host)
	}
	connector, err := newConnector(credentials, endpoints)
	if err != nil {
		return nil, invalid("new client", "%v", err)
	}
	return &Client{writes{sender: &sender{connector: connector, servers: servers, timeout: defaultTimeout}}}, nil
}

// WithTimeout returns a client that uses the same connections with another timeout. The timeout limits each operation with all of its
// requests (10 s). The deadline of a context can only make it shorter.
func (c *Client) WithTimeout(timeout time.Duration) *Client {
	sender := *c.sender
	sender.timeout = timeout
	return &Client{writes{sender: &sender, fence: c.fence}}
}

// WithFence returns a client that uses the same connections, and writes only while another process holds a lock. The fence has the form
// of [Lock.Fence] and of $ANNULUS_FENCE, which `annulus lock` sets for its command. If it is empty, the store rejects all writes.
func (c *Client) WithFence(fence string) *Client {
	return &Client{writes{sender: c.sender, fence: &fence}}
}

// Close closes connections that are not in use. The client can still be used.
func (c *Client) Close() {
	c.sender.transport().CloseIdleConnections()
}

// Get returns a key with its value. It fails with [ErrKeyNotFound] if the key does not exist.
func (c *Client) Get(ctx context.Context, key string) (*Item, error) {
	op := keyOperation("get", key)
	item := &Item{Key: key}
	op.effect, op.method = reading, http.MethodGet
	op.read = func(answer *response) (err error) {
		item.Value, item.TTL = answer.body, 0
		if text := answer.header.Get("Annulus-TTL"); text != "" {
			ms, err := strconv.ParseInt(strings.TrimSuffix(text, "ms"), 10, 64)
			if err != nil {
				return fmt.Errorf("the ttl %q", text)
			}
			item.TTL = ttlOf(ms)
		}
		item.Version, err = versionOf(answer)
		return err
	}
	if err := c.do(ctx, op); err != nil {
		return nil, err
	}
	return item, nil
}

// Touch sets the remaining time of a key without changing its value or version, and reports whether the key exists. With [Forever], the key
// no longer expires. The store does not check fences for this operation.
func (c *Client) Touch(ctx context.Context, key string, ttl time.Duration) (bool, error) {
	title := fmt.Sprintf("touch %q", key)
	touched := object{"ttl_ms": nil}.with("key", key)
	if ttl != Forever {
		if ttl <= 0 {
			return false, invalid(title, "the ttl %v is not positive", ttl)
		}
		touched["ttl_ms"] = milliseconds(ttl)
	}
	op := jsonOperation(title, "/v1/touch", object{"keys": []object{touched}})
	exists := false
	op.read = func(answer *response) error {
		var page struct {
			Keys []wireItem `json:"keys"`
		}
		if err := json.Unmarshal(answer.body, &page); err != nil {
			return err
		}
		if len(page.Keys) != 1 {
			return fmt.Errorf("it lists %d keys instead of one", len(page.Keys))
		}
		problem := page.Keys[0].Problem
		exists = problem == nil
		if !exists && problem.name() != "key-not-found" {
			return errors.New(problem.Detail)
		}
		return nil
	}
	err := c.do(ctx, op)
	return exists && err == nil, err
}
