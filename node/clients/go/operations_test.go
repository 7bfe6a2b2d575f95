//go:build linux

package annulus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"
)

// oddKeys have bytes that URLs and JSON write differently.
var oddKeys = []string{"plain", "a/../b", "a//b/", "sp ace+plus", "%2F?#&=;", "line\nbreak", "\x00\xff\xfe", "ü", ".", "..", `"quoted"\`}

func TestOperationsOfARealStore(t *testing.T) {
	store, ctx := startStore(t)
	client := store.client(t)
	t.Run("keys", func(t *testing.T) { checkKeys(ctx, t, client) })
	t.Run("conditions", func(t *testing.T) { checkConditions(ctx, t, client) })
	t.Run("expiry", func(t *testing.T) { checkExpiry(ctx, t, client) })
	t.Run("transactions", func(t *testing.T) { checkTransactions(ctx, t, client) })
	t.Run("listings", func(t *testing.T) { checkListings(ctx, t, client) })
	t.Run("moments", func(t *testing.T) { checkMoments(ctx, t, client) })
	t.Run("locks", func(t *testing.T) { checkLocks(ctx, t, client) })
}

func checkKeys(ctx context.Context, t *testing.T, client *Client) {
	for _, key := range oddKeys {
		version := must(client.Put(ctx, "odd/"+key, []byte(key)))(t)
		item := must(client.Get(ctx, "odd/"+key))(t)
		if string(item.Value) != key || item.Version != version || item.TTL != 0 {
			t.Errorf("%q: %+v", key, item)
		}
		read := must(client.Transaction().IfValue("odd/"+key, []byte(key)).Get("odd/" + key).Run(ctx))(t)
		if results := must(read.Results())(t); !read.Committed || string(results[0].Value) != key {
			t.Errorf("%q in a transaction: %+v", key, read)
		}
	}
	var found []string
	for item, err := range client.Scan(ctx, "odd/") {
		if err != nil || item.Key != "odd/"+string(item.Value) {
			t.Fatalf("%+v, %v", item, err)
		}
		found = append(found, string(item.Value))
	}
	sorted := slices.Sorted(slices.Values(oddKeys))
	if !slices.Equal(found, sorted) {
		t.Errorf("%q instead of %q", found, sorted)
	}
	for _, key := range oddKeys {
		if !must(client.Delete(ctx, "odd/"+key))(t) || must(client.Delete(ctx, "odd/"+key))(t) {
			t.Errorf("%q: one of two deletions must find the key", key)
		}
	}
	if _, err := client.Put(ctx, "", nil); !errors.Is(err, ErrInvalidRequest) {
		t.Errorf("an empty key: %v", err)
	}
}

func checkConditions(ctx context.Context, t *testing.T, client *Client) {
	first := must(client.Put(ctx, "condition", []byte("1"), IfAbsent()))(t)
	_, err := client.Put(ctx, "condition", []byte("2"), IfVersion(0))
	if failed := (*Error)(nil); !errors.Is(err, ErrConditionFailed) || !errors.As(err, &failed) || failed.CurrentVersion != first {
		t.Errorf("the key exists with version %d: %v", first, err)
	}
	if _, err := client.Delete(ctx, "condition", IfVersion(first+1)); !errors.Is(err, ErrConditionFailed) {
		t.Errorf("a deletion of another version: %v", err)
	}
	if !must(client.Delete(ctx, "condition", IfVersion(first)))(t) {
		t.Error("the key was not deleted")
	}
	if _, err := client.Put(ctx, "condition", nil, IfVersion(first)); !errors.Is(err, ErrConditionFailed) {
		t.Errorf("a write to a deleted key: %v", err)
	}
}

func checkExpiry(ctx context.Context, t *testing.T, client *Client) {
	must(client.Put(ctx, "expiry", []byte("1"), TTL(time.Hour)))(t)
	must(client.Put(ctx, "expiry", []byte("2"), KeepTTL()))(t)
	if left := must(client.Get(ctx, "expiry"))(t).TTL; left <= 50*time.Minute || left > time.Hour {
		t.Errorf("the key has %v left", left)
	}
	if !must(client.Touch(ctx, "expiry", Forever))(t) || must(client.Get(ctx, "expiry"))(t).TTL != 0 {
		t.Error("the key still expires")
	}
	if !must(client.Touch(ctx, "expiry", time.Millisecond))(t) {
		t.Error("the key does not exist")
	}
	for {
		if _, err := client.Get(ctx, "expiry"); errors.Is(err, ErrKeyNotFound) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if must(client.Touch(ctx, "expiry", time.Hour))(t) {
		t.Error("an expired key was touched")
	}
}

func checkTransactions(ctx context.Context, t *testing.T, client *Client) {
	if sum := must(client.Increment(ctx, "txn/sum", -5))(t); sum != -5 {
		t.Errorf("the sum is %d", sum)
	}
	transfer := client.Transaction().IfVersion("txn/new", 0).Increment("txn/sum", 7).Put("txn/new", []byte("x"), TTL(time.Hour)).OrElse().Get("txn/new")
	for range 2 {
		done := must(transfer.Run(ctx))(t)
		if results := must(done.Results())(t); !done.Committed || results[0].Number != 2 || results[1].Version == 0 {
			t.Errorf("%+v", results)
		}
	}
	other := must(client.Transaction().IfAbsent("txn/new").Delete("txn/sum").OrElse().Get("txn/new").Get("txn/none").Run(ctx))(t)
	if results := must(other.Results())(t); other.Committed || string(results[0].Value) != "x" || results[1].Version != 0 || results[1].Value != nil {
		t.Errorf("%+v", results)
	}
	if _, err := client.Transaction().Put("txn/new", nil, TTL(0)).Run(ctx); !errors.Is(err, ErrInvalidRequest) {
		t.Errorf("a ttl of 0: %v", err)
	}
	if _, err := client.Increment(ctx, "txn/new", 1); !errors.Is(err, ErrInvalidRequest) {
		t.Errorf("an increment of text: %v", err)
	}
}

func checkListings(ctx context.Context, t *testing.T, client *Client) {
	const count = 1203
	for first := 0; first < count; first += 100 {
		batch := client.Transaction()
		for i := first; i < min(first+100, count); i++ {
			batch.Put(fmt.Sprintf("list/%04d", i), nil)
		}
		must(batch.Run(ctx))(t)
	}
	for start, first := range map[string]int{"": 0, "list/0007": 7, "list/0007x": 8, "list/1100": 1100, "list/9": count} {
		next := first
		for key, err := range client.Keys(ctx, "list/", Start(start)) {
			if err != nil || key != fmt.Sprintf("list/%04d", next) {
				t.Fatalf("%s instead of %d: %v", key, next, err)
			}
			next++
		}
		if next != count {
			t.Errorf("the listing from %q ends before %d", start, next)
		}
	}
	if deleted := must(client.DeletePrefix(ctx, "list/"))(t); deleted != count {
		t.Errorf("%d keys were deleted", deleted)
	}
}

func checkMoments(ctx context.Context, t *testing.T, client *Client) {
	must(client.Put(ctx, "moment/a", []byte("old")))(t)
	created := must(client.Moment(ctx, time.Minute))(t)
	must(client.Transaction().Put("moment/a", []byte("new")).Put("moment/b", nil).Run(ctx))(t)
	moment := must(client.MomentWithID(created.ID()))(t)
	found := []string{string(must(moment.Get(ctx, "moment/a"))(t).Value)}
	for item, err := range moment.Scan(ctx, "moment/") {
		found = append(found, string(must(item, err)(t).Value))
	}
	for key, err := range moment.Keys(ctx, "moment/") {
		found = append(found, must(key, err)(t))
	}
	if want := []string{"old", "old", "moment/a"}; !slices.Equal(found, want) {
		t.Errorf("got %q, want %q", found, want)
	}
	expectError(t, errorOf(moment.Get(ctx, "moment/b")), ErrKeyNotFound, "")
	if err := errors.Join(moment.End(ctx), created.End(ctx)); err != nil {
		t.Error(err)
	}
	expectError(t, errorOf(moment.Get(ctx, "moment/a")), ErrInvalidRequest, "moment-ended")
}

func checkLocks(ctx context.Context, t *testing.T, client *Client) {
	first := must(client.Lock(ctx, "a/lock", Owner("first"), TTL(time.Second)))(t)
	_, err := client.Lock(ctx, "a/lock", Wait(1500*time.Millisecond))
	if failed := (*Error)(nil); !errors.As(err, &failed) || failed.Kind != ErrLockHeld || failed.Holder == nil || failed.Holder.Owner != "first" {
		t.Errorf("a lock that is renewed: %v", err)
	}
	must(first.Put(ctx, "under lock", nil))(t)
	if done := must(client.Transaction().IfLock(first).Put("under lock", nil).Run(ctx))(t); !done.Committed {
		t.Error("the transaction does not find the lock")
	}
	next := make(chan *Lock, 1)
	go func() {
		lock, err := client.Lock(ctx, "a/lock", Wait(Forever))
		if err != nil {
			t.Error(err)
		}
		next <- lock
	}()
	if err := first.Release(); err != nil {
		t.Error(err)
	}
	second := <-next
	if second == nil || second.Token() <= first.Token() {
		t.Fatalf("the second holder has %+v", second)
	}
	if _, err := client.WithFence(first.Fence()).Put(ctx, "under lock", nil); !errors.Is(err, ErrLockLost) {
		t.Errorf("a write of the first holder: %v", err)
	}
	must(client.WithFence(second.Fence()).Put(ctx, "under lock", nil))(t)
	if _, err := client.WithFence("").Put(ctx, "under lock", nil); !errors.Is(err, ErrInvalidRequest) {
		t.Errorf("a write with an empty fence: %v", err)
	}
	if err := second.Release(); err != nil {
		t.Error(err)
	}
	shared := must(client.Lock(ctx, "shared", Shared()))(t)
	must(client.Lock(ctx, "shared", Shared()))(t)
	if err := shared.Release(); err != nil {
		t.Error(err)
	}
}
