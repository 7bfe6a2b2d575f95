package annulus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"
)

const (
	// leaseMargin is the safety margin of a lease, for clock drift.
	leaseMargin = 100
	// clockStep is the maximum interval between lease checks. Timers stop while the machine is suspended.
	clockStep = 500 * time.Millisecond
	// longestWait is the longest wait that one request asks for. After askAgain, the client retries the request, because a member that is
	// frozen never responds. The store keeps its place in the queue.
	longestWait = time.Minute
	askAgain    = 20 * time.Second
	// endlessWait replaces Forever, so that a timeout can be added.
	endlessWait = Forever / 2
	// leaveTimeout is how long a call takes to leave the queue of a lock. After that, it continues in the background.
	leaveTimeout = time.Second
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
// The methods [Lock.Put], [Lock.Delete], [Lock.DeletePrefix], [Lock.Increment] and [Lock.Transaction] write only while the lock is held, and
// fail with [ErrLockLost] after that.
type Lock struct {
	writes
	name  string
	token uint64
	ttl   time.Duration

	// work is for the user of the lock. It also ends with the context of the call that acquired the lock.
	work    context.Context
	endWork context.CancelCauseFunc
	// held ends when the lock is lost or released.
	held    context.Context
	endHeld context.CancelCauseFunc

	mutex sync.Mutex
	// ends is the end of the lease, by the clock of now.
	ends time.Duration
	// lastError is the error of the last renewal, or empty.
	lastError string
}

// Lock acquires a lock. It fails with [ErrLockHeld] if another client holds the lock until the end of the wait (see [Wait]). Clients get the
// lock in the order of their requests.
//
// When the context ends, the lock is no longer renewed: release it then, or it is free when its lease ends.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	chosen := lockOptions{ttl: 10 * time.Second, owner: processName()}
	for _, option := range options {
		option.setLock(&chosen)
	}
	request := newLockRequest(c.sender, name, chosen)
	return request.acquire(ctx)
}

// Context returns a context for the work under the lock. It is cancelled when the lock is lost, with the reason as its cause (see
// [context.Cause]), when the lock is released, and when the context ends that the lock was acquired with.
func (l *Lock) Context() context.Context { return l.work }

// Name returns the name of the lock.
func (l *Lock) Name() string { return l.name }

// Token returns a number that is higher than that of all earlier holders of the lock.
func (l *Lock) Token() uint64 { return l.token }

// Fence returns the name and the token in the form of [Client.WithFence] and of the header Annulus-Fence.
func (l *Lock) Fence() string { return *l.fence }

// Release releases the lock, so that the next client gets it. It takes no context, so that it also works after the end of the one that the
// lock was acquired with. It fails with [ErrLockLost] if the lock was lost before. After another error, the lock is free when its lease ends.
func (l *Lock) Release() error {
	l.check()
	if err := context.Cause(l.held); err != nil {
		if errors.Is(err, errReleased) {
			return nil
		}
		return err
	}
	l.endWork(nil)
	l.endHeld(&Error{Operation: l.title(), Kind: ErrLockLost, Detail: errReleased.Error(), causes: []error{errReleased}})
	return release(l.sender, l.name, l.token)
}

// errReleased is the cause of a lock that the program has released itself.
var errReleased = errors.New("it was released")

func release(sender *sender, name string, token uint64) error {
	op := lockOperation(name, "", nil)
	op.method, op.read = http.MethodDelete, noContent
	op.query = "token=" + strconv.FormatUint(token, 10)
	return sender.do(context.Background(), op)
}

func (l *Lock) title() string { return fmt.Sprintf("lock %q", l.name) }

// lose ends the lock permanently.
func (l *Lock) lose(reason string) {
	lost := &Error{Operation: l.title(), Kind: ErrLockLost, Detail: reason}
	l.endHeld(lost)
	l.endWork(lost)
}

// check returns the rest of the lease. If there is none, the lock is lost.
func (l *Lock) check() time.Duration {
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
func (l *Lock) extend(ends time.Duration) {
	if l.check() > 0 {
		l.mutex.Lock()
		defer l.mutex.Unlock()
		l.ends, l.lastError = max(l.ends, ends), ""
	}
}

// guard returns a context that also ends when the lock is lost.
func (l *Lock) guard(ctx context.Context) (context.Context, func()) {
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
func (l *Lock) watch() {
	for l.held.Err() == nil {
		// An error means that the lock was lost or released.
		_ = sleep(l.held, min(l.check(), clockStep))
	}
}

// renew renews the lease until the lock is lost or released, or the work ends.
func (l *Lock) renew() {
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
func (l *Lock) renewOnce(left time.Duration) error {
	op := lockOperation(l.name, "/renew", object{"token": l.token, "ttl_ms": milliseconds(l.ttl)})
	op.read = func(answer *response) error {
		ends, _, err := leaseOf(answer)
		if err == nil {
			l.extend(ends)
		}
		return err
	}
	sender := *l.sender
	sender.timeout = left
	return sender.do(l.work, op)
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
	return jsonOperation(fmt.Sprintf("lock %q", name), "/v1/locks/"+escape(name, "")+suffix, body)
}

// processName is the host name and the process id.
func processName() string {
	host, err := os.Hostname()
	if err != nil {
		host = "process"
	}
	return fmt.Sprintf("%s-%d", host, os.Getpid())
}

// lockRequest is a request for a lock. A retry with the same idempotency key gets the same queue position or grant.
type lockRequest struct {
	sender *sender
	name   string
	id     string
	lockOptions
}

func newLockRequest(sender *sender, name string, options lockOptions) *lockRequest {
	options.wait = min(max(options.wait, 0), endlessWait)
	return &lockRequest{sender: sender, name: name, id: randomName(), lockOptions: options}
}

// operation is a request that waits for this long.
func (lr *lockRequest) operation(wait time.Duration) *operation {
	body := object{"owner": lr.owner, "ttl_ms": milliseconds(lr.ttl), "wait_ms": milliseconds(wait), "description": lr.description}
	if lr.isShared {
		body["mode"] = "shared"
	}
	op := lockOperation(lr.name, "", body)
	op.header[idempotencyKey] = lr.id
	return op
}

// acquire retries the request until the lock is held or the wait is over.
func (lr *lockRequest) acquire(ctx context.Context) (*Lock, error) {
	var (
		began     = now()
		timeout   = lr.sender.timeout
		limit     = min(timeout/attemptShare, longestAttempt)
		servers   = lr.sender.servers
		number    = servers.current.Load()
		tried     int
		isThere   bool
		doubt     error
		pause     pause
		unreached unsentAttempts
	)
	for {
		left := max(lr.wait-(now()-began), 0)
		op := lr.operation(min(left, longestWait))
		var ends time.Duration
		var token uint64
		op.read = func(answer *response) (err error) {
			ends, token, err = leaseOf(answer)
			return err
		}
		host := servers.host(number)
		answer, err := lr.sender.send(ctx, op, host, min(left, askAgain)+limit, limit)
		verdict, reason := op.judge(answer, err)
		isThere = isThere || verdict != unsent
		left = max(lr.wait-(now()-began), 0)
		switch {
		case verdict == done && ends > now():
			return lr.hold(ctx, token, ends), nil
		case verdict == done:
			reason = errors.New("the lease was over before the response arrived")
		case verdict == refused && (left == 0 || !errors.Is(reason, ErrLockHeld)):
			return nil, withDoubt(reason, doubt)
		}
		reason = fmt.Errorf("%s: %w", host, reason)
		if verdict == unknown {
			doubt = reason
		}
		if unreached.note(reason, len(servers.hosts)) {
			return nil, withDoubt(unreached.denial(op), doubt)
		}
		number++
		tried++
		var rest time.Duration
		if verdict != unknown || tried == len(servers.hosts) {
			rest, tried = pause.next(answer), 0
		}
		// If there was never a connection, the endpoints are probably wrong.
		end := began + timeout
		if isThere {
			end += lr.wait
		}
		if end-now()-rest < timeout/leastShare || sleep(ctx, rest) != nil {
			if doubt != nil && lr.leave() {
				doubt = nil
			}
			return nil, op.gaveUp(ctx, doubt, reason)
		}
	}
}

// hold starts to renew a lock that was granted.
func (lr *lockRequest) hold(ctx context.Context, token uint64, ends time.Duration) *Lock {
	lock := &Lock{name: lr.name, token: token, ttl: lr.ttl, ends: ends}
	fence := escape(lr.name, "") + "=" + strconv.FormatUint(token, 10)
	lock.writes = writes{sender: lr.sender, fence: &fence, lock: lock}
	lock.work, lock.endWork = context.WithCancelCause(ctx)
	lock.held, lock.endHeld = context.WithCancelCause(context.Background())
	go lock.watch()
	go lock.renew()
	return lock
}

// leave gives up the place in the queue, or the lock if it was already granted. It reports whether the store has confirmed that.
func (lr *lockRequest) leave() bool {
	left := make(chan bool, 1)
	go func() {
		op := lr.operation(0)
		var token uint64
		op.read = func(answer *response) (err error) {
			_, token, err = leaseOf(answer)
			return err
		}
		err := lr.sender.do(context.Background(), op)
		if err == nil {
			err = release(lr.sender, lr.name, token)
		}
		left <- err == nil || errors.Is(err, ErrLockHeld)
	}()
	select {
	case confirmed := <-left:
		return confirmed
	case <-time.After(leaveTimeout):
		return false
	}
}
