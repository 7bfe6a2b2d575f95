package annulus

import (
	"context"
	"errors"
	"net/http"
	"runtime"
	"testing"
	"time"
)

// dropLock acquires a lock, and returns only its lease and the result of keep.
func dropLock(t *testing.T, member *fakeMember, keep func(*Lock) any) (*lease, any) {
	lock := must(patientClient(t, member).Lock(limited(t), "job", TTL(time.Minute)))(t)
	return lock.lease, keep(lock)
}

// awaitAbandoned runs the garbage collector until a lease is no longer renewed.
func awaitAbandoned(t *testing.T, held *lease) {
	t.Helper()
	eventually(t, "the renewals end", func() bool {
		runtime.GC()
		return held.work.Err() != nil
	})
}

func TestAnUnreachableLockIsNeitherRenewedNorReleased(t *testing.T) {
	for name, use := range map[string]func(*Lock) any{
		"unused":           func(*Lock) any { return nil },
		"only its fence":   func(l *Lock) any { return l.Fence() },
		"after a write":    func(l *Lock) any { return must(l.Put(l.Context(), "key", nil))(t) },
		"after a question": func(l *Lock) any { return l.Context().Err() },
	} {
		t.Run(name, func(t *testing.T) {
			member := newMember(t)
			held, kept := dropLock(t, member, use)
			awaitAbandoned(t, held)
			if held.held.Err() != nil || member.count("/v1/locks") != 1 {
				t.Errorf("the lease has ended early, after %d requests", member.count("/v1/locks"))
			}
			runtime.KeepAlive(kept)
		})
	}
}

func TestALockIsReachableThroughWhatItReturns(t *testing.T) {
	for name, keep := range map[string]func(*Lock) any{
		"context":     func(l *Lock) any { return l.Context() },
		"channel":     func(l *Lock) any { return l.Context().Done() },
		"callback":    func(l *Lock) any { context.AfterFunc(l.Context(), func() {}); return nil },
		"transaction": func(l *Lock) any { return l.Transaction() },
		"condition":   func(l *Lock) any { return (&Client{}).Transaction().IfLock(l) },
	} {
		t.Run(name, func(t *testing.T) {
			member := newMember(t)
			held, kept := dropLock(t, member, keep)
			// Two other locks prove that a whole round of finalizers has run.
			for range 2 {
				dropped, _ := dropLock(t, member, func(*Lock) any { return nil })
				awaitAbandoned(t, dropped)
			}
			if err := held.work.Err(); err != nil {
				t.Errorf("the lock is no longer renewed: %v", err)
			}
			runtime.KeepAlive(kept)
		})
	}
}

func TestACancelledWaitLeavesTheQueueAfterARejection(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	overloaded := func(w http.ResponseWriter, r *http.Request) {
		time.AfterFunc(100*time.Millisecond, cancel)
		answers(http.StatusServiceUnavailable, "", "Retry-After", "60")(w, r)
	}
	fake := newEndpoint(t, overloaded, granted("1000"), answers(http.StatusNoContent, ""))
	if _, err := clientOf(t, time.Hour, fake).Lock(ctx, "job", Wait(Forever)); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	eventually(t, "the grant is released", func() bool { return len(fake.all()) == 3 && fake.all()[2].method == http.MethodDelete })
}
