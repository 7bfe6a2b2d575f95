package annulus

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

// received is a request that a fake endpoint has received.
type received struct {
	method, path string
	query        map[string][]string
	header       http.Header
	body         string
}

// field returns a field of the JSON body.
func (r *received) field(t *testing.T, name string) any {
	t.Helper()
	var fields map[string]any
	if err := json.Unmarshal([]byte(r.body), &fields); err != nil {
		t.Fatalf("the body %q: %v", r.body, err)
	}
	return fields[name]
}

// endpoint is a fake endpoint. It answers its first request with the first handler and so on. The last handler answers all others.
type endpoint struct {
	address  string
	mutex    sync.Mutex
	requests []*received
}

func newEndpoint(t *testing.T, handlers ...http.HandlerFunc) *endpoint {
	t.Helper()
	fake := &endpoint{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		fake.mutex.Lock()
		handler := handlers[min(len(fake.requests), len(handlers)-1)]
		fake.requests = append(fake.requests, &received{r.Method, r.URL.EscapedPath(), r.URL.Query(), r.Header, string(body)})
		fake.mutex.Unlock()
		handler(w, r)
	}))
	t.Cleanup(server.Close)
	fake.address = strings.TrimPrefix(server.URL, "http://")
	return fake
}

// all returns the requests so far.
func (e *endpoint) all() []*received {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	return append([]*received(nil), e.requests...)
}

// clientOf returns a client of fake endpoints.
func clientOf(t *testing.T, timeout time.Duration, endpoints ...*endpoint) *Client {
	t.Helper()
	var addresses []string
	for _, endpoint := range endpoints {
		addresses = append(addresses, endpoint.address)
	}
	client, err := New(addresses...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client.WithTimeout(timeout)
}

// answers returns a handler with this response.
func answers(status int, body string, headers ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for i := 0; i < len(headers); i += 2 {
			w.Header().Set(headers[i], headers[i+1])
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

// reports returns a handler that reports a problem.
func reports(status int, name string) http.HandlerFunc {
	return answers(status, fmt.Sprintf(`{"type":"https://annulus.dev/problems/%s","title":"","status":%d,"detail":"the detail"}`, name, status))
}

// silent does not respond until the client closes the connection.
func silent(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// disconnects closes the connection without a response.
func disconnects(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

// stored is the response to a put.
func stored() http.HandlerFunc { return answers(http.StatusCreated, "", "ETag", `"7"`) }

// must fails the test if there is an error.
func must[T any](value T, err error) func(t *testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}
