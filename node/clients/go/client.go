// Package annulus is a client of Annulus, a distributed key-value store with leases, locks and transactions.
//
// The client finds the members, sends each request to its leader, and retries requests when that is safe. The caller must handle the remaining
// errors, according to the kind of the [Error].
package annulus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// defaultTimeout limits an operation with all of its requests.
const defaultTimeout = 10 * time.Second

// Client is a client of one store. It is safe for concurrent use, and reuses its connections. Concurrent gets, puts and deletes
// share requests.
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

// New returns a client of the store that these endpoints belong to, such as "127.0.0.1:7070". One member is enough: the client
// discovers the others after its first response. Without endpoints, the client uses those in $ANNULUS_ENDPOINT, separated by commas, or
// else 127.0.0.1:7070.
//
// The client uses [CredentialsFromEnv]. With an "https://" endpoint, all endpoints use TLS. Nothing is sent before the first operation.
func New(endpoints ...string) (*Client, error) {
	return NewWithCredentials(CredentialsFromEnv(), endpoints...)
}

// NewWithCredentials is like [New], with these credentials in place of those in the environment.
func NewWithCredentials(credentials Credentials, endpoints ...string) (*Client, error) {
	if len(endpoints) == 0 {
		endpoints = endpointsFromEnv()
	}
	var hosts []string
	for _, endpoint := range endpoints {
		address, err := addressOf(endpoint)
		if err != nil {
			return nil, invalid("new client", "%v", err)
		}
		hosts = append(hosts, address)
	}
	connector, err := newConnector(credentials, endpoints)
	if err != nil {
		return nil, invalid("new client", "%v", err)
	}
	sender := &sender{connector: connector, servers: newServers(hosts, true), session: newSession(), combiner: newCombiner(), timeout: defaultTimeout}
	return &Client{writes{sender: sender}}, nil
}

// WithTimeout returns a client that uses the same connections with another timeout. The timeout limits each operation with all of its
// requests (10 s). The deadline of a context can only make it shorter. If the timeout is not positive, all operations fail with
// [ErrInvalidRequest].
func (c *Client) WithTimeout(timeout time.Duration) *Client {
	sender := *c.sender
	sender.timeout = min(timeout, endless)
	return &Client{writes{sender: &sender, fence: c.fence}}
}

// WithoutDiscovery returns a client that uses the same connections, and sends requests only to the given endpoints. It does not
// fetch the ring, so each of its calls has its own request.
func (c *Client) WithoutDiscovery() *Client {
	sender := *c.sender
	sender.servers = newServers(sender.servers.hosts, false)
	return &Client{writes{sender: &sender, fence: c.fence}}
}

// WithFence returns a client that uses the same connections, and writes only while another process holds a lock. The fence has the form
// of [Lock.Fence] and of $ANNULUS_FENCE, which `annulus lock` sets for its command. If it is empty, all writes fail.
func (c *Client) WithFence(fence string) *Client {
	return &Client{writes{sender: c.sender, fence: &fence}}
}

// Close ends the waits for locks, the watches, the loops of [Client.Follow] and the discovery, and closes unused connections. Other operations
// in progress have one second to finish. The calls that it ends fail with [context.Canceled]. This includes the calls of all clients that use
// the same connections.
//
// Held locks stay held until their release. The client can still be used for new calls.
func (c *Client) Close() {
	c.sender.session.close()
	c.sender.transport().CloseIdleConnections()
}

// Get returns a key with its value. It fails with [ErrKeyNotFound] if the key does not exist.
func (c *Client) Get(ctx context.Context, key string) (*Item, error) {
	return c.sender.get(ctx, key, "")
}

func (s *sender) get(ctx context.Context, key, query string) (*Item, error) {
	op, err := keyOperation("get", key)
	if err != nil {
		return nil, err
	}
	item := &Item{Key: key}
	op.effect, op.method, op.query = reading, http.MethodGet, query
	op.read = func(answer *response) (err error) {
		item.Value, item.TTL = answer.body, answer.ttl
		if text := answer.header.Get("Annulus-Ttl"); text != "" {
			ms, err := strconv.ParseInt(strings.TrimSuffix(text, "ms"), 10, 64)
			if err != nil {
				return fmt.Errorf("the ttl %q", text)
			}
			item.TTL = ttlOf(ms)
		}
		item.Version, err = versionOf(answer)
		return err
	}
	if err := s.do(ctx, op); err != nil {
		return nil, err
	}
	return item, nil
}

// Touch sets the remaining time of a key without changing its value or version, and reports whether the key exists. With [Forever], the key
// no longer expires. The store does not check fences for this operation.
func (c *Client) Touch(ctx context.Context, key string, ttl time.Duration) (bool, error) {
	title := fmt.Sprintf("touch %q", key)
	if err := cmp.Or(checkName(title, "key", key), checkPositive(title, "ttl", ttl)); err != nil {
		return false, err
	}
	touched := object{"ttl_ms": nil}.with("key", key)
	if ttl != Forever {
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
	err := c.sender.do(ctx, op)
	return exists && err == nil, err
}
