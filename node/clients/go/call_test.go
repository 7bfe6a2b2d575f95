package annulus

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestErrorKindShowsWhetherDataMayHaveChanged(t *testing.T) {
	put := func(client *Client) error { _, err := client.Put(context.Background(), "key", nil); return err }
	get := func(client *Client) error { _, err := client.Get(context.Background(), "key"); return err }
	increment := func(client *Client) error { _, err := client.Increment(context.Background(), "key", 1); return err }
	unavailable := reports(http.StatusServiceUnavailable, "no-leader")
	for name, test := range map[string]struct {
		call     func(*Client) error
		handlers []http.HandlerFunc
		want     error
	}{
		"a write that was never accepted": {put, []http.HandlerFunc{unavailable}, ErrUnavailable},
		"a write without a response":      {put, []http.HandlerFunc{disconnects}, ErrOutcomeUnknown},
		"a retry whose condition fails":   {put, []http.HandlerFunc{disconnects, reports(412, "condition-failed")}, ErrConditionFailed},
		"a transaction that is invalid":   {increment, []http.HandlerFunc{disconnects, reports(400, "invalid-json")}, ErrInvalidRequest},
		"a transaction during an update":  {increment, []http.HandlerFunc{reports(409, "update-unfinished")}, ErrUnavailable},
		"a key that does not exist":       {get, []http.HandlerFunc{reports(404, "key-not-found")}, ErrKeyNotFound},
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
