package annulus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func eventText(name, id, data string) string {
	return fmt.Sprintf("event: %s\ndata: %s\nid: %s\n\n", name, data, id)
}

func progressText(id string) string { return eventText("progress", id, "{}") }

func putText(id string) string { return eventText("put", id, `{"key":"a","version":1}`) }

// streams returns a handler that sends events, and then continues with another handler.
func streams(then http.HandlerFunc, events ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream; charset=utf-8")
		_, _ = io.WriteString(w, strings.Join(events, ""))
		w.(http.Flusher).Flush()
		then(w, r)
	}
}

// finishes ends a response without an error.
func finishes(http.ResponseWriter, *http.Request) {}

// watchOf starts a watch that ends with the test, or after 30 s.
func watchOf(t *testing.T, client *Client, options ...WatchOption) *Watch {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	t.Cleanup(cancel)
	return must(client.Watch(ctx, options...))(t)
}

func expectIDs(t *testing.T, watch *Watch, ids ...string) {
	t.Helper()
	for _, id := range ids {
		if event := must(watch.Next())(t); event.ID() != id {
			t.Fatalf("got %+v, want the id %s", event, id)
		}
	}
}

// expectStarts checks the Last-Event-ID of all requests.
func expectStarts(t *testing.T, fake *endpoint, want ...string) {
	t.Helper()
	var got []string
	for _, request := range fake.all() {
		got = append(got, request.header.Get("Last-Event-ID"))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the requests have the ids %q, want %q", got, want)
	}
}

func TestAWatchSendsItsOptions(t *testing.T) {
	fake := newEndpoint(t, streams(silent))
	watchOf(t, clientOf(t, defaultTimeout, fake), Prefix("a/"), Prefix(""), Key("b&\xff +"), LockName("c"), LockPrefix("d"), Values(), Current(), From("7"))
	request := fake.all()[0]
	delete(request.query, "timeout")
	want := map[string][]string{
		"prefix": {"a/", ""}, "key": {"b&\xff +"}, "locks": {"c"}, "lock_prefix": {"d"}, "values": {"true"}, "current": {"true"}, "progress": {"2s"},
	}
	if request.path != "/v1/watch" || !reflect.DeepEqual(request.query, want) {
		t.Errorf("got %+v", request)
	}
	expectStarts(t, fake, "7")
}

func TestAnEmptyIDNeedsCurrent(t *testing.T) {
	fake := newEndpoint(t, streams(silent, progressText("1")))
	client := clientOf(t, defaultTimeout, fake)
	expectError(t, errorOf(client.Watch(context.Background(), From(""))), ErrInvalidRequest, "use Current")
	expectError(t, errorOf(client.Watch(context.Background(), From("7\n"), Current())), ErrInvalidRequest, "the id")
	watchOf(t, client, From(""), Current())
	expectStarts(t, fake, "")
}

func TestAWatchReturnsTypedEvents(t *testing.T) {
	fake := newEndpoint(t, streams(silent,
		"retry: 60000\n\n: comment\n\n",
		eventText("reset", "1", `{"reason":"requested"}`),
		eventText("put", "2", `{"key":"a","version":3,"ttl_ms":1500,"value":"x","new":1}`),
		eventText("new", "3", "not JSON"),
		eventText("put", "4", `{"key_base64":"/w==","version":4,"value_base64":"/g=="}`),
		eventText("delete", "5", `{"key_base64":"/w==","version":5,"expired":true}`),
		eventText("lock", "6", `{"name":"job","holders":[{"token":9,"owner":"me","description":"why","mode":"shared"}]}`),
		eventText("lock", "7", `{"name_base64":"/w==","holders":[]}`),
		progressText("8"),
		eventText("put", "9", `{"key":"large","version":6,"value":"`+strings.Repeat(`\u0000`, 1<<20)+`"}`),
	))
	watch := watchOf(t, clientOf(t, defaultTimeout, fake))
	for _, want := range []Event{
		&ResetEvent{position{"1"}, "requested"},
		&PutEvent{position{"2"}, Item{Key: "a", Value: []byte("x"), Version: 3, TTL: 1500 * time.Millisecond}},
		&PutEvent{position{"4"}, Item{Key: "\xff", Value: []byte{0xfe}, Version: 4}},
		&DeleteEvent{position{"5"}, "\xff", 5, true},
		&LockEvent{position{"6"}, "job", []LockHolder{{Holder{Owner: "me", Description: "why", Token: 9}, "shared"}}},
		&LockEvent{position{"7"}, "\xff", []LockHolder{}},
		&ProgressEvent{position{"8"}},
		&PutEvent{position{"9"}, Item{Key: "large", Value: make([]byte, 1<<20), Version: 6}},
	} {
		if got := must(watch.Next())(t); !reflect.DeepEqual(got, want) {
			t.Errorf("event %s is %.200v", want.ID(), fmt.Sprint(got))
		}
	}
}

func TestRetryAfterDoesNotDelayTheNextEndpoint(t *testing.T) {
	rejects := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", "60")
		streams(finishes, "retry: 250\nid: 1\n\n", eventText("error", "1", `{"type":"/no-leader"}`))(w, r)
	}
	for _, full := range []http.HandlerFunc{answers(429, "", "Retry-After", "60"), rejects} {
		client := clientOf(t, defaultTimeout, newEndpoint(t, full), newEndpoint(t, streams(silent, putText("2"))))
		expectIDs(t, watchOf(t, client, From("1")), "2")
	}
}

func TestShortConnectionsHaveABackoff(t *testing.T) {
	t.Parallel()
	watch := watchOf(t, clientOf(t, defaultTimeout, newEndpoint(t, streams(finishes, progressText("1")))))
	began := time.Now()
	expectIDs(t, watch, slices.Repeat([]string{"1"}, 9)...)
	if taken := time.Since(began); taken < longestPause {
		t.Errorf("9 connections in %v", taken)
	}
}

func TestAPermanentErrorEndsAWatch(t *testing.T) {
	for part, test := range map[string]struct {
		handler http.HandlerFunc
		want    error
	}{
		"invalid-parameter": {reports(400, "invalid-parameter"), ErrInvalidRequest},
		"unauthenticated":   {reports(401, "unauthenticated"), ErrAccessDenied},
		"forbidden":         {reports(403, "forbidden"), ErrAccessDenied},
		"404":               {answers(404, ""), ErrInvalidRequest},
		"update-unfinished": {reports(409, "update-unfinished"), ErrUnavailable},
		"is invalid":        {streams(silent, eventText("put", "2", "{")), ErrUnavailable},
		"`key` is missing":  {streams(silent, eventText("delete", "2", "{}")), ErrUnavailable},
		"no valid id":       {streams(silent, putText("")), ErrUnavailable},
		"more than":         {streams(silent, strings.Repeat("x", maxEvent+1)), ErrUnavailable},
	} {
		t.Run(part, func(t *testing.T) {
			fake := newEndpoint(t, test.handler, streams(finishes, putText("1")), test.handler)
			client := clientOf(t, time.Minute, fake)
			expectError(t, errorOf(client.Watch(context.Background())), test.want, part)
			watch := watchOf(t, client)
			expectIDs(t, watch, "1")
			expectError(t, errorOf(watch.Next()), test.want, part)
			expectError(t, errorOf(watch.Next()), test.want, part)
			expectStarts(t, fake, "", "", "1")
		})
	}
}

func TestCloseInterruptsAWatchWithoutAnError(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{"reading": streams(finishes), "connecting": finishes} {
		t.Run(name, func(t *testing.T) {
			started := make(chan *Watch, 1)
			fake := newEndpoint(t, streams(finishes), func(w http.ResponseWriter, r *http.Request) {
				handler(w, r)
				(<-started).Close()
				silent(w, r)
			})
			watch := watchOf(t, clientOf(t, defaultTimeout, fake), From("1"))
			started <- watch
			for event, err := range watch.Events() {
				t.Errorf("got %v, %v", event, err)
			}
			expectError(t, errorOf(watch.Next()), context.Canceled, "the watch was closed")
		})
	}
}

func TestTheEndOfTheContextClosesTheConnection(t *testing.T) {
	closed := make(chan struct{})
	fake := newEndpoint(t, streams(func(w http.ResponseWriter, r *http.Request) {
		silent(w, r)
		close(closed)
	}, putText("1"), putText("2")))
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	watch := must(clientOf(t, defaultTimeout, fake).Watch(ctx))(t)
	cancel()
	select {
	case <-closed:
	case <-time.After(10 * time.Second):
		t.Error("the connection is still open")
	}
	var errs []error
	for _, err := range watch.Events() {
		errs = append(errs, err)
	}
	if len(errs) != 1 || !errors.Is(errs[0], context.Canceled) {
		t.Errorf("got %v", errs)
	}
}

func TestAWatchContinuesAfterABreak(t *testing.T) {
	watch := watchOf(t, clientOf(t, defaultTimeout, newEndpoint(t, streams(silent, putText("1"), putText("2")))))
	for range watch.Events() {
		break
	}
	expectIDs(t, watch, "2")
}

func TestAScanReportsTheIDOfItsFirstPage(t *testing.T) {
	fake := newEndpoint(t, answers(200, `{"items":[],"cursor":"c","id":"first"}`), answers(200, `{"items":[{"key":"a"}],"id":"second"}`))
	var id string
	for key, err := range clientOf(t, defaultTimeout, fake).Keys(context.Background(), "", ListingID(&id)) {
		must(key, err)(t)
	}
	if id != "first" || len(fake.all()) != 2 {
		t.Errorf("the id %q after %d requests", id, len(fake.all()))
	}
}
