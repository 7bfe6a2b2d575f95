package annulus

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// fakeMember is a member of a fake store. It accepts all writes, unless it has a handler.
type fakeMember struct {
	address string
	mutex   sync.Mutex
	// advertised are the addresses in its ring. The ring has one partition, and the first address leads it.
	advertised []string
	// handlers replace the responses for paths with a prefix.
	handlers map[string]http.HandlerFunc
	// paths are those of all requests.
	paths []string
}

func newMember(t *testing.T) *fakeMember {
	member := &fakeMember{handlers: make(map[string]http.HandlerFunc)}
	server := httptest.NewServer(member)
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	member.address = server.Listener.Addr().String()
	member.advertised = []string{member.address}
	return member
}

// newMembers returns the members of one store. The first one is the leader.
func newMembers(t *testing.T, count int) (members []*fakeMember) {
	var addresses []string
	for i := range count {
		members = append(members, newMember(t))
		addresses = append(addresses, members[i].address)
	}
	for _, member := range members {
		member.advertise(addresses...)
	}
	return members
}

func (m *fakeMember) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// The server notices a closed connection only after the body is read.
	if body, err := io.ReadAll(r.Body); err == nil {
		r.Body = io.NopCloser(bytes.NewReader(body))
		m.handlerOf(w, r)(w, r)
	}
}

func (m *fakeMember) handlerOf(w http.ResponseWriter, r *http.Request) http.HandlerFunc {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	w.Header().Set("Annulus-Epoch", "1")
	m.paths = append(m.paths, r.URL.Path)
	for _, prefix := range slices.Sorted(maps.Keys(m.handlers)) {
		if strings.HasPrefix(r.URL.Path, prefix) {
			return m.handlers[prefix]
		}
	}
	switch {
	case r.URL.Path == "/v1/ring":
		return answers(http.StatusOK, ringText(m.advertised))
	case r.URL.Path == "/v1/watch":
		return streams(silent, progressText("1"))
	case r.Method == http.MethodDelete:
		return answers(http.StatusNoContent, "")
	case r.Method == http.MethodPost:
		return granted("60000")
	case m.advertised[0] != m.address:
		w.Header().Set("Annulus-Leader", m.advertised[0])
	}
	return stored()
}

// ringText uses the addresses also as ids.
func ringText(addresses []string) string {
	var members []object
	for _, address := range addresses {
		members = append(members, object{"id": address, "client_address": address})
	}
	assignments := []object{{"replicas": addresses, "leader": addresses[0]}}
	return string(object{"cluster": "11111111-1111-1111-1111-111111111111", "epoch": 1, "members": members, "assignments": assignments}.encode())
}

func (m *fakeMember) change(apply func()) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	apply()
}

func (m *fakeMember) advertise(addresses ...string) { m.change(func() { m.advertised = addresses }) }

// handle sets the handler of all paths with a prefix. The shortest prefix applies.
func (m *fakeMember) handle(prefix string, handler http.HandlerFunc) {
	m.change(func() { m.handlers[prefix] = handler })
}

func (m *fakeMember) freeze() { m.handle("/", silent) }

// count returns the number of requests for paths with a prefix.
func (m *fakeMember) count(prefix string) int {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return len(slices.DeleteFunc(slices.Clone(m.paths), func(path string) bool { return !strings.HasPrefix(path, prefix) }))
}

// patientClient has a timeout that no test reaches.
func patientClient(t *testing.T, members ...*fakeMember) *Client {
	var endpoints []*endpoint
	for _, member := range members {
		endpoints = append(endpoints, &endpoint{address: member.address})
	}
	return clientOf(t, time.Hour, endpoints...)
}

// limited returns a context that ends after 30 s.
func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	// A deadline would shorten the times of the requests.
	timer := time.AfterFunc(30*time.Second, cancel)
	t.Cleanup(func() {
		timer.Stop()
		cancel()
	})
	return ctx
}

// eventually waits for a condition.
func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for ctx := limited(t); !holds(); {
		if sleep(ctx, 10*time.Millisecond) != nil {
			t.Fatalf("this did not happen: %s", what)
		}
	}
}

// putUntilReceived writes until a member receives a write. All writes must succeed.
func putUntilReceived(t *testing.T, client *Client, member *fakeMember) {
	t.Helper()
	ctx, before := limited(t), member.count("/v1/kv")
	eventually(t, "the member receives a write", func() bool {
		must(client.Put(ctx, "key", nil))(t)
		return member.count("/v1/kv") > before
	})
}
