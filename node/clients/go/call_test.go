package annulus

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestTheNextEndpointIsUsedAfterOneHasFailed(t *testing.T) {
	for name, failure := range map[string]http.HandlerFunc{
		"silent":       silent,
		"disconnected": disconnects,
		"unavailable":  reports(http.StatusServiceUnavailable, "no-leader"),
		"internal":     reports(http.StatusInternalServerError, "internal"),
	} {
		t.Run(name, func(t *testing.T) {
			failed, healthy := newEndpoint(t, failure), newEndpoint(t, stored())
			client := clientOf(t, 4*time.Second, failed, healthy)
			for range 3 {
				if version, err := client.Put(context.Background(), "key", []byte("value")); err != nil || version != 7 {
					t.Fatalf("version %d, %v", version, err)
				}
			}
			if len(failed.all()) != 1 || len(healthy.all()) != 3 {
				t.Errorf("%d requests to the failed endpoint and %d to the other", len(failed.all()), len(healthy.all()))
			}
		})
	}
}

func TestUnreachableEndpointIsSkipped(t *testing.T) {
	closed := httptest.NewServer(nil)
	closed.Close()
	healthy := newEndpoint(t, stored())
	client := clientOf(t, 10*time.Second, &endpoint{address: closed.Listener.Addr().String()}, healthy)
	if _, err := client.Put(context.Background(), "key", nil); err != nil {
		t.Fatal(err)
	}
	if age := healthy.all()[0].header.Get("Idempotency-Age"); age != "" {
		t.Errorf("the first request that was sent has the age %s", age)
	}
}

func TestRetriedWriteSendsItsIdempotencyKeyAndAge(t *testing.T) {
	fake := newEndpoint(t, disconnects, reports(http.StatusGatewayTimeout, "outcome-unknown"), stored())
	client := clientOf(t, 10*time.Second, fake)
	if _, err := client.Put(context.Background(), "key", []byte("value"), IfVersion(6)); err != nil {
		t.Fatal(err)
	}
	requests := fake.all()
	if len(requests) != 3 {
		t.Fatalf("%d requests", len(requests))
	}
	name := requests[0].header.Get("Idempotency-Key")
	for i, request := range requests {
		if request.header.Get("Idempotency-Key") != name || name == "" || request.body != "value" || request.header.Get("If-Match") != `"6"` {
			t.Errorf("request %d differs: %+v", i, request)
		}
		if age := request.header.Get("Idempotency-Age"); (age != "") != (i > 0) || age == "0ms" {
			t.Errorf("request %d has the age %q", i, age)
		}
	}
}

func TestErrorKindShowsWhetherDataMayHaveChanged(t *testing.T) {
	put := func(client *Client) error { _, err := client.Put(context.Background(), "key", nil); return err }
	get := func(client *Client) error { _, err := client.Get(context.Background(), "key"); return err }
	increment := func(client *Client) error { _, err := client.Increment(context.Background(), "key", 1); return err }
	unavailable, conflict := reports(http.StatusServiceUnavailable, "no-leader"), reports(http.StatusConflict, "txn-conflict")
	for name, test := range map[string]struct {
		call     func(*Client) error
		handlers []http.HandlerFunc
		want     error
	}{
		"a write that was never accepted":              {put, []http.HandlerFunc{unavailable}, ErrUnavailable},
		"a write without a response":                   {put, []http.HandlerFunc{disconnects}, ErrOutcomeUnknown},
		"a write without a response, then unavailable": {put, []http.HandlerFunc{disconnects, unavailable}, ErrOutcomeUnknown},
		"a response that is not from a store":          {put, []http.HandlerFunc{answers(http.StatusOK, "hello")}, ErrOutcomeUnknown},
		"an idempotency key that may have expired":     {put, []http.HandlerFunc{disconnects, reports(409, "idempotency-forgotten")}, ErrOutcomeUnknown},
		"a retry whose condition fails":                {put, []http.HandlerFunc{disconnects, reports(412, "condition-failed")}, ErrConditionFailed},
		"a read without a response":                    {get, []http.HandlerFunc{disconnects}, ErrUnavailable},
		"a transaction in conflict":                    {increment, []http.HandlerFunc{conflict}, ErrUnavailable},
		"a transaction without a response":             {increment, []http.HandlerFunc{disconnects, conflict}, ErrOutcomeUnknown},
		"a transaction that can still be in progress":  {increment, []http.HandlerFunc{disconnects, reports(409, "stale-token")}, ErrOutcomeUnknown},
		"a transaction that is invalid":                {increment, []http.HandlerFunc{disconnects, reports(400, "invalid-json")}, ErrInvalidRequest},
		"a transaction during an update":               {increment, []http.HandlerFunc{reports(409, "update-unfinished")}, ErrUnavailable},
		"a sum that is not a number":                   {increment, []http.HandlerFunc{reports(422, "not-a-number")}, ErrInvalidRequest},
		"a key that does not exist":                    {get, []http.HandlerFunc{reports(404, "key-not-found")}, ErrKeyNotFound},
		"a path that does not exist":                   {get, []http.HandlerFunc{answers(404, "not found")}, ErrInvalidRequest},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			err := test.call(clientOf(t, 800*time.Millisecond, newEndpoint(t, test.handlers...)))
			failed := (*Error)(nil)
			if !errors.Is(err, test.want) || !errors.As(err, &failed) || failed.Kind != test.want {
				t.Errorf("%v instead of %v", err, test.want)
			}
		})
	}
}

func TestARepeatedTransactionHasTheSameID(t *testing.T) {
	fake := newEndpoint(t, disconnects, answers(200, `{"id":"x","committed":true,"results":[{"version":3,"value":"41"}]}`))
	sum, err := clientOf(t, 10*time.Second, fake).Increment(context.Background(), "key", 1)
	if err != nil || sum != 41 {
		t.Fatalf("the sum %d, %v", sum, err)
	}
	first, second := fake.all()[0], fake.all()[1]
	if id := first.field(t, "id"); id == nil || first.body != second.body {
		t.Errorf("%s differs from %s", first.body, second.body)
	}
}

func TestResultsThatTheStoreHasNotKeptAreAnError(t *testing.T) {
	fake := newEndpoint(t, disconnects, answers(200, `{"id":"x","committed":true,"results":null}`))
	done, err := clientOf(t, 10*time.Second, fake).Transaction().Increment("key", 1).Run(context.Background())
	if err != nil || !done.Committed {
		t.Fatalf("%+v, %v", done, err)
	}
	if results, err := done.Results(); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("%v, %v", results, err)
	}
}

func TestALostWriteIsNotRepeatedAtTheNextPrimary(t *testing.T) {
	fake := newEndpoint(t, disconnects, reports(http.StatusServiceUnavailable, "not-primary"), stored())
	if _, err := clientOf(t, 30*time.Second, fake).Put(context.Background(), "key", nil); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("a write that was lost: %v", err)
	}
}

func TestACancelledWriteIsUnknownOnlyIfItWasSent(t *testing.T) {
	reached := make(chan struct{})
	fake := newEndpoint(t, func(w http.ResponseWriter, r *http.Request) {
		close(reached)
		silent(w, r)
	})
	client := clientOf(t, 30*time.Second, fake)
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		<-reached
		cancel()
	}()
	if _, err := client.Put(ctx, "key", nil); !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.Canceled) {
		t.Errorf("a write that was sent: %v", err)
	}
	_, err := client.Put(ctx, "key", nil)
	if failed := (*Error)(nil); !errors.As(err, &failed) || failed.Kind != context.Canceled || len(fake.all()) != 1 {
		t.Errorf("a write that was not sent: %v", err)
	}
}

func TestTheDeadlineOfTheContextLimitsAnOperation(t *testing.T) {
	client := clientOf(t, time.Hour, newEndpoint(t, silent))
	ctx, cancel := context.WithTimeout(context.Background(), 400*time.Millisecond)
	defer cancel()
	began := time.Now()
	_, err := client.Get(ctx, "key")
	if taken := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrUnavailable) || taken > 10*time.Second {
		t.Errorf("%v after %v", err, taken)
	}
}

func TestEndpointsAreAddresses(t *testing.T) {
	t.Setenv("ANNULUS_ENDPOINT", "a:1, b:2")
	client, err := New()
	if err != nil || strings.Join(client.sender.servers.hosts, " ") != "a:1 b:2" {
		t.Errorf("%v", err)
	}
	if client, err = New("http://a:1/"); err != nil || client.sender.servers.hosts[0] != "a:1" {
		t.Errorf("%v", err)
	}
	for _, wrong := range []string{"a", "a:", ":1", "ftp://a:1", "a:1/path", "", "a:1,b:2", "a:http", "a:0", "a:65536", "a b:1", "a\tb:1"} {
		if _, err := New(wrong); !errors.Is(err, ErrInvalidRequest) {
			t.Errorf("%q: %v", wrong, err)
		}
	}
}
