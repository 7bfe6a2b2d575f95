package annulus

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"time"
)

// Lock is a lock that this program holds. It is renewed in the background at a third of its lease.
//
//	acquired ──▶ held ──Release──▶ free for the next client
//	              │ renewed
//	              └──the lease is over, or the store reports that the lock is not held──▶ lost, permanently
//
// The lease counts from the moment when the request was sent, which is before the store starts to count. So the lock counts as lost here
// before another client can get it, even if the program was frozen or the machine was suspended.
//
// The methods [Lock.Put], [Lock.Delete], [Lock.DeletePrefix], [Lock.Increment], [Lock.Batch] and [Lock.Transaction] write only while the
// lock is held, and fail with [ErrLockLost] after that.
//
// A lock that no code can reach is no longer renewed, and expires. So keep the lock in use, for example with `defer lock.Release()`.
type Lock struct {
	writes
	*lease
}

// claim is the program's reference to a lease. Only the values that the program has refer to it: the lock, its context and its transactions.
type claim struct{ *lease }

// newLock starts to renew a lease. The work under the lock ends with the context.
func newLock(ctx context.Context, held *lease) *Lock {
	held.work, held.endWork = context.WithCancelCause(ctx)
	held.held, held.endHeld = context.WithCancelCause(context.Background())
	go held.watch()
	go held.renew()
	reference := &claim{held}
	runtime.SetFinalizer(reference, (*claim).abandon)
	fence := escape(held.name, "") + "=" + strconv.FormatUint(held.token, 10)
	return &Lock{writes: writes{sender: held.sender, fence: &fence, claim: reference}, lease: held}
}

// abandon ends the renewals. It does not release the lock, because the program may still rely on the rest of the lease.
func (c *claim) abandon() {
	if c.isPinned.Load() || c.work.Err() != nil {
		return
	}
	c.endWork(nil)
	slog.Warn("annulus: the program no longer refers to a lock that it has not released, so the lock will expire", "lock", c.name)
}

// workContext is the context of the work under a lock.
type workContext struct {
	context.Context
	claim *claim
}

// Done pins the lease, because a goroutine that waits for the channel has no reference that the garbage collector could follow to the claim.
func (c workContext) Done() <-chan struct{} {
	c.claim.isPinned.Store(true)
	return c.Context.Done()
}

// withoutPin returns a context for the library's own use during one operation. The caller must keep ctx alive until then.
func withoutPin(ctx context.Context) context.Context {
	if work, isWork := ctx.(workContext); isWork {
		return work.Context
	}
	return ctx
}

// Lock acquires a lock. It fails with [ErrLockHeld] if another client holds the lock until the end of the wait (see [Wait]). Clients get the
// lock in the order of their requests.
//
// If the context ends during the wait, the client leaves the queue. If it ends later, the lock is no longer renewed: release it then, or it is
// free when its lease ends.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	title, chosen := lockTitle(name), lockOptions{ttl: 10 * time.Second, owner: processName()}
	err := applyOptions(title, options, LockOption.setLock, &chosen)
	if err := cmp.Or(err, c.sender.checkCall(ctx, title), checkName(title, "name", name), chosen.check(title)); err != nil {
		return nil, err
	}
	waiting, cancel := c.sender.session.bind(ctx, 0)
	defer cancel(nil)
	held, err := newLockRequest(c.sender, name, chosen).acquire(waiting)
	if err != nil {
		return nil, err
	}
	return newLock(ctx, held), nil
}

// Context returns a context for the work under the lock. It is cancelled when the lock is lost, with the reason as its cause (see
// [context.Cause]), when the lock is released, and when the context ends that the lock was acquired with.
//
// The context refers to the lock. After a call of its method Done, the lock is renewed even if no code can reach it.
func (l *Lock) Context() context.Context { return workContext{Context: l.work, claim: l.claim} }

// Name returns the name of the lock.
func (l *Lock) Name() string { return l.name }

// Token returns a number that is higher than that of all earlier holders of the lock.
func (l *Lock) Token() uint64 { return l.token }

// Fence returns the name and the token in the form of [Client.WithFence] and of the header Annulus-Fence.
func (l *Lock) Fence() string { return *l.fence }

// Release releases the lock, so that the next client gets it. It takes no context, so that it also works after the end of the one that the
// lock was acquired with. It fails with [ErrLockLost] if the lock was lost before. After another error, the lock is free when its lease ends.
func (l *Lock) Release() error {
	defer runtime.KeepAlive(l.claim)
	return l.release()
}

// processName is the host name and the process id.
func processName() string {
	host, err := os.Hostname()
	if err != nil {
		host = "process"
	}
	return fmt.Sprintf("%s-%d", host, os.Getpid())
}
