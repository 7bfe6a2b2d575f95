package annulus

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"
)

// granted is the response to a request for a lock.
func granted(validMs string) http.HandlerFunc {
	return answers(http.StatusOK, `{"token":7,"owner":"a","mode":"exclusive","ttl_ms":1000,"valid_ms":`+validMs+`}`)
}

// ended waits until the work under a lock must end, and returns the reason.
func ended(t *testing.T, lock *Lock) error {
	t.Helper()
	select {
	case <-lock.Context().Done():
		return context.Cause(lock.Context())
	case <-time.After(30 * time.Second):
		t.Fatal("the lock is not lost")
		return nil
	}
}

func TestALockIsLostWhenTheStoreDoesNotRespond(t *testing.T) {
	fake := newEndpoint(t, granted("1000"), silent)
	client := clientOf(t, 10*time.Second, fake)
	began := time.Now()
	lock, err := client.Lock(context.Background(), "job", TTL(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	reason := ended(t, lock)
	if taken := time.Since(began); taken < 900*time.Millisecond {
		t.Errorf("the lock was lost after %v", taken)
	}
	if !errors.Is(reason, ErrLockLost) || !strings.Contains(reason.Error(), "lease") {
		t.Errorf("the reason is %v", reason)
	}
	sent := len(fake.all())
	if _, err := lock.Put(context.Background(), "key", nil); !errors.Is(err, ErrLockLost) {
		t.Errorf("a write after the lease: %v", err)
	}
	if err := lock.Release(); !errors.Is(err, ErrLockLost) {
		t.Errorf("a release after the lease: %v", err)
	}
	for _, request := range fake.all()[sent:] {
		if !strings.HasSuffix(request.path, "/renew") {
			t.Errorf("%s %s was sent after the lease", request.method, request.path)
		}
	}
}

func TestAWriteEndsWithTheLease(t *testing.T) {
	client := clientOf(t, 30*time.Second, newEndpoint(t, granted("1000"), silent))
	lock, err := client.Lock(context.Background(), "job", TTL(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	_, err = lock.Put(context.Background(), "key", nil)
	if taken := time.Since(began); !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, ErrLockLost) || taken > 15*time.Second {
		t.Errorf("%v after %v", err, taken)
	}
}

func TestALockIsLostWhenTheStoreReportsIt(t *testing.T) {
	client := clientOf(t, 10*time.Second, newEndpoint(t, granted("3000"), reports(409, "lock-not-held")))
	lock, err := client.Lock(context.Background(), "job", TTL(3*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	if reason := ended(t, lock); !errors.Is(reason, ErrLockLost) || !strings.Contains(reason.Error(), "the detail") {
		t.Errorf("the reason is %v", reason)
	}
}

func TestALockIsLostWhenAWriteIsRejected(t *testing.T) {
	fake := newEndpoint(t, granted("60000"), reports(409, "stale-token"))
	lock, err := clientOf(t, 10*time.Second, fake).Lock(context.Background(), "a/b", TTL(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := lock.Put(context.Background(), "key", nil); !errors.Is(err, ErrLockLost) {
		t.Errorf("the write: %v", err)
	}
	if fence := fake.all()[1].header.Get("Annulus-Fence"); fence != "a%2Fb=7" || fence != lock.Fence() {
		t.Errorf("the fence is %q", fence)
	}
	_ = ended(t, lock)
}

func TestALockIsReleasedOnce(t *testing.T) {
	fake := newEndpoint(t, granted("60000"), answers(http.StatusNoContent, ""))
	lock, err := clientOf(t, 10*time.Second, fake).Lock(context.Background(), "job", TTL(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	if err := lock.Release(); err != nil {
		t.Error(err)
	}
	if err := lock.Release(); err != nil {
		t.Errorf("the second release: %v", err)
	}
	if _, err := lock.Put(context.Background(), "key", nil); !errors.Is(err, ErrLockLost) {
		t.Errorf("a write after the release: %v", err)
	}
	if last := fake.all()[1]; last.method != http.MethodDelete || last.query["token"][0] != "7" || len(fake.all()) != 2 {
		t.Errorf("%d requests, the last one is %+v", len(fake.all()), last)
	}
}

func TestACancelledWaitGivesUpItsPlace(t *testing.T) {
	reached := make(chan struct{})
	waits := func(w http.ResponseWriter, r *http.Request) {
		close(reached)
		silent(w, r)
	}
	fake := newEndpoint(t, waits, granted("1000"), answers(http.StatusNoContent, ""))
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		<-reached
		cancel()
	}()
	_, err := clientOf(t, 10*time.Second, fake).Lock(ctx, "job", Wait(Forever))
	if failed := (*Error)(nil); !errors.As(err, &failed) || failed.Kind != context.Canceled {
		t.Fatalf("%v", err)
	}
	requests := fake.all()
	if len(requests) != 3 || requests[1].field(t, "wait_ms") != 0.0 || requests[2].method != http.MethodDelete {
		t.Fatalf("%d requests", len(requests))
	}
	if requests[0].header.Get("Idempotency-Key") != requests[1].header.Get("Idempotency-Key") {
		t.Error("the client has given up another place")
	}
}

func TestALockThatIsHeldNamesItsHolder(t *testing.T) {
	held := answers(423, `{"type":"https://annulus.dev/problems/lock-held","detail":"","holder":{"token":3,"owner":"b","description":""}}`)
	_, err := clientOf(t, 10*time.Second, newEndpoint(t, held)).Lock(context.Background(), "job")
	failed := (*Error)(nil)
	if !errors.Is(err, ErrLockHeld) || !errors.As(err, &failed) || failed.Holder == nil || failed.Holder.Owner != "b" {
		t.Errorf("%v", err)
	}
	_, err = clientOf(t, 10*time.Second, newEndpoint(t, reports(423, "lock-held"))).Lock(context.Background(), "job")
	if !errors.As(err, &failed) || failed.Kind != ErrLockHeld || failed.Holder != nil {
		t.Errorf("without the right to see the holder: %v", err)
	}
}

func TestTheEndOfTheContextEndsTheWorkButNotTheRelease(t *testing.T) {
	fake := newEndpoint(t, granted("60000"), answers(http.StatusNoContent, ""))
	ctx, cancel := context.WithCancel(context.Background())
	lock, err := clientOf(t, 10*time.Second, fake).Lock(ctx, "job", TTL(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	cancel()
	if reason := ended(t, lock); !errors.Is(reason, context.Canceled) {
		t.Errorf("the reason is %v", reason)
	}
	if err := lock.Release(); err != nil || len(fake.all()) != 2 {
		t.Errorf("%v after %d requests", err, len(fake.all()))
	}
}
