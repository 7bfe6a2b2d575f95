//go:build linux

package annulus

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"testing"
	"time"
)

// startWatchedStore starts a store, and waits until each member serves watches. No member may fail before that.
func startWatchedStore(t *testing.T, flags ...string) (*liveStore, context.Context) {
	t.Helper()
	store, ctx := startStore(t, flags...)
	for _, endpoint := range store.endpoints {
		member := must(NewWithCredentials(store.credentials, endpoint))(t)
		until(ctx, t, "the member serves watches", func() bool {
			watch, err := member.Watch(ctx)
			if err == nil {
				watch.Close()
			}
			return err == nil
		})
	}
	return store, ctx
}

// nextChange skips progress events, and returns the next event, which must have the type E.
func nextChange[E Event](t *testing.T, watch *Watch) E {
	t.Helper()
	for {
		switch event := must(watch.Next())(t).(type) {
		case E:
			return event
		case *ProgressEvent:
		default:
			t.Fatalf("got %T %+v, want %T", event, event, *new(E))
		}
	}
}

func TestWatchesOfARealStore(t *testing.T) {
	store, ctx := startWatchedStore(t)
	for name, check := range map[string]func(context.Context, *testing.T, *Client){
		"keys":             checkWatchedKeys,
		"locks":            checkWatchedLocks,
		"current state":    checkCurrentState,
		"list, then watch": checkListThenWatch,
		"invalid requests": checkInvalidWatches,
	} {
		t.Run(name, func(t *testing.T) { check(ctx, t, store.client(t)) })
	}
}

func checkWatchedKeys(ctx context.Context, t *testing.T, client *Client) {
	const binary = "one \xff+&"
	watch := watchOf(t, client, Prefix("keys/"), Key(binary), Values())
	must(client.Put(ctx, binary+"/other", nil))(t)
	for _, value := range [][]byte{nil, {0xfe}, make([]byte, 1<<20)} {
		version := must(client.Put(ctx, binary, value))(t)
		if put := nextChange[*PutEvent](t, watch); put.Key != binary || put.Version != version || !bytes.Equal(put.Value, value) || put.TTL != 0 {
			t.Errorf("got %q, version %d, %d bytes, ttl %v", put.Key, put.Version, len(put.Value), put.TTL)
		}
	}
	must(client.Delete(ctx, binary))(t)
	if deleted := nextChange[*DeleteEvent](t, watch); deleted.Key != binary || deleted.Expired {
		t.Errorf("got %+v", deleted)
	}
	must(client.Put(ctx, "keys/a", nil, TTL(500*time.Millisecond)))(t)
	put := nextChange[*PutEvent](t, watch)
	for _, watch := range []*Watch{watch, watchOf(t, client, Prefix("keys/"), Key(binary), From(put.ID()))} {
		if deleted := nextChange[*DeleteEvent](t, watch); put.TTL == 0 || !deleted.Expired || deleted.Version <= put.Version {
			t.Errorf("got %+v after %+v", deleted, put)
		}
	}
}

func checkWatchedLocks(ctx context.Context, t *testing.T, client *Client) {
	watch := watchOf(t, client, LockName("single"), LockPrefix("jobs/"))
	for name, mode := range map[string]string{"single": "exclusive", "jobs/a": "shared"} {
		options := []LockOption{Owner("me"), Description("why")}
		if mode == "shared" {
			options = append(options, Shared())
		}
		lock := must(client.Lock(ctx, name, options...))(t)
		want := []LockHolder{{Holder{Owner: "me", Description: "why", Token: lock.Token()}, mode}}
		if held := nextChange[*LockEvent](t, watch); held.Name != name || !slices.Equal(held.Holders, want) {
			t.Errorf("got %+v, want %+v", held, want)
		}
		if err := lock.Release(); err != nil {
			t.Fatal(err)
		}
		if free := nextChange[*LockEvent](t, watch); free.Name != name || len(free.Holders) != 0 {
			t.Errorf("got %+v", free)
		}
	}
}

func checkCurrentState(ctx context.Context, t *testing.T, client *Client) {
	must(client.Put(ctx, "current/a", []byte("value")))(t)
	watch := watchOf(t, client, Prefix("current/"), Current())
	if reset, isReset := must(watch.Next())(t).(*ResetEvent); !isReset || reset.Reason != "requested" {
		t.Fatalf("the first event is not the requested reset: %+v", reset)
	}
	if put, isPut := must(watch.Next())(t).(*PutEvent); !isPut || put.Key != "current/a" || put.Value != nil {
		t.Fatalf("the second event is not the key without its value: %+v", put)
	}
	nextChange[*ProgressEvent](t, watch)
}

func checkListThenWatch(ctx context.Context, t *testing.T, client *Client) {
	must(client.Put(ctx, "listed/before", nil))(t)
	var id string
	for item, err := range client.Scan(ctx, "listed/", ListingID(&id)) {
		must(item, err)(t)
	}
	must(client.Put(ctx, "listed/after", nil))(t)
	if put := nextChange[*PutEvent](t, watchOf(t, client, Prefix("listed/"), From(id))); put.Key != "listed/after" {
		t.Errorf("got %+v", put)
	}
}

func checkInvalidWatches(ctx context.Context, t *testing.T, client *Client) {
	var keys []WatchOption
	for i := range 65 {
		keys = append(keys, Key(strconv.Itoa(i)))
	}
	expectError(t, errorOf(client.Watch(ctx, keys...)), ErrInvalidRequest, "")
	expectError(t, errorOf(client.Watch(ctx, From("wrong"))), ErrInvalidRequest, "")
}
