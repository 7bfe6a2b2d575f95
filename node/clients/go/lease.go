package annulus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// leaseMargin is the safety margin of a lease, for clock drift.
	leaseMargin = 100
	// clockStep is the maximum interval between lease checks. Timers stop while the machine is suspended.
	clockStep = 500 * time.Millisecond
)

// lease is the state of a held lock. Its goroutines never refer to the [Lock], so the garbage collector can find a lock that no code can reach.
type lease struct {
	sender *sender
	name   string
	token  uint64
	ttl    time.Duration

	// work is for the user of the lock. It also ends with the context of the call that acquired the lock.
	work    context.Context
	endWork context.CancelCauseFunc
	// held ends when the lock is lost or released.
	held    context.Context
	endHeld context.CancelCauseFunc
	// isPinned is whether the program may be waiting for the end of work.
	isPinned atomic.Bool

	mutex sync.Mutex
	// ends is the end of the lease, by the clock of now.
	ends time.Duration
	// lastError is the error of the last renewal, or empty.
	lastError string
}

// release ends the lease.
func (l *lease) release() error {
	l.check()
	if err := context.Cause(l.held); err != nil {
		if errors.Is(err, errReleased) {
			return nil
		}
		return err
	}
	l.endWork(nil)
	l.endHeld(&Error{Operation: l.title(), Kind: ErrLockLost, Detail: errReleased.Error(), causes: []error{errReleased}})
	return releaseGrant(l.sender, l.name, l.token)
}

// errReleased is the cause of a lock that the program has released itself.
var errReleased = errors.New("it was released")

func releaseGrant(sender *sender, name string, token uint64) error {
	op := lockOperation(name, "", nil)
	op.method, op.read = http.MethodDelete, noContent
	op.query = "token=" + strconv.FormatUint(token, 10)
	return sender.run(context.Background(), op)
}

func (l *lease) title() string { return lockTitle(l.name) }

// lose ends the lock permanently.
func (l *lease) lose(reason string) {
	lost := &Error{Operation: l.title(), Kind: ErrLockLost, Detail: reason}
	l.endHeld(lost)
	l.endWork(lost)
}

// check returns the rest of the lease. If there is none, the lock is lost.
func (l *lease) check() time.Duration {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	left := l.ends - now()
	if left <= 0 {
		reason := "its lease has expired"
		if l.lastError != "" {
			reason += ", because it could not be renewed: " + l.lastError
		}
		l.lose(reason)
	}
	return left
}

// extend moves the end of the lease, unless it is over.
func (l *lease) extend(ends time.Duration) {
	if l.check() > 0 {
		l.mutex.Lock()
		defer l.mutex.Unlock()
		l.ends, l.lastError = max(l.ends, ends), ""
	}
}

// guard returns a context that also ends when the lock is lost.
func (l *lease) guard(ctx context.Context) (context.Context, func()) {
	guarded, cancel := context.WithCancelCause(ctx)
	l.check()
	if err := context.Cause(l.held); err != nil {
		cancel(err)
	}
	stop := context.AfterFunc(l.held, func() { cancel(context.Cause(l.held)) })
	return guarded, func() {
		stop()
		cancel(nil)
	}
}

// watch ends the lock when its lease has expired.
func (l *lease) watch() {
	for l.held.Err() == nil {
		// An error means that the lock was lost or released.
		_ = sleep(l.held, min(l.check(), clockStep))
	}
}

// renew renews the lease until the lock is lost or released, or the work ends.
func (l *lease) renew() {
	for l.work.Err() == nil {
		left := l.check()
		if wait := left - l.ttl/3*2; wait > 0 {
			_ = sleep(l.work, min(wait, clockStep))
			continue
		}
		var failed *Error
		if !errors.As(l.renewOnce(left), &failed) {
			continue
		}
		if failed.Kind == ErrLockLost {
			l.lose(failed.Detail)
			return
		}
		l.mutex.Lock()
		l.lastError = failed.reason()
		l.mutex.Unlock()
		_ = sleep(l.work, min(l.ttl/20, clockStep))
	}
}

// renewOnce repeats a renewal until it succeeds or the time is over.
func (l *lease) renewOnce(left time.Duration) error {
	op := lockOperation(l.name, "/renew", object{"token": l.token, "ttl_ms": milliseconds(l.ttl)})
	op.isUrgent = true
	op.read = func(answer *response) error {
		ends, _, err := leaseOf(answer)
		if err == nil {
			l.extend(ends)
		}
		return err
	}
	sender := *l.sender
	sender.timeout = left
	return sender.run(l.work, op)
}

// leaseOf reads the end of a lease, by the clock of now, and its token.
func leaseOf(answer *response) (ends time.Duration, token uint64, err error) {
	var granted struct {
		Token uint64 `json:"token"`
		Valid int64  `json:"valid_ms"`
	}
	if err := json.Unmarshal(answer.body, &granted); err != nil {
		return 0, 0, err
	}
	if granted.Token == 0 || granted.Valid <= 0 {
		return 0, 0, errors.New("the token or the lease is missing")
	}
	valid := time.Duration(granted.Valid) * time.Millisecond
	return answer.sent + valid - valid/leaseMargin, granted.Token, nil
}

// lockOperation is a request for a lock that is safe to retry.
func lockOperation(name, suffix string, body object) *operation {
	op := jsonOperation(lockTitle(name), "/v1/locks/"+escape(name, "")+suffix, body)
	op.key = name
	return op
}

func lockTitle(name string) string { return fmt.Sprintf("lock %q", name) }
