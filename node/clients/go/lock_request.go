package annulus

import (
	"context"
	"errors"
	"time"
)

const (
	// longestWait is the longest wait that one request asks for. After askAgain, the client repeats the request, because a connection can break
	// without notice. The store keeps its place in the queue.
	longestWait = time.Minute
	askAgain    = 20 * time.Second
	// leaveTimeout is how long a call takes to leave the queue of a lock. After that, it continues in the background.
	leaveTimeout = time.Second
)

// errLateGrant is the reason to repeat a request that has succeeded.
var errLateGrant = errors.New("the grant arrived after the end of its lease or of the call")

// lockRequest is a request for a lock. A retry with the same idempotency key gets the same queue position or grant.
type lockRequest struct {
	sender *sender
	name   string
	id     string
	lockOptions
}

func newLockRequest(sender *sender, name string, options lockOptions) *lockRequest {
	options.wait = min(options.wait, endless)
	return &lockRequest{sender: sender, name: name, id: randomName(), lockOptions: options}
}

// operation is a request that waits for up to wait. It writes the grant to granted.
func (lr *lockRequest) operation(wait time.Duration, granted *lease) *operation {
	wait = min(max(wait, 0), longestWait)
	body := object{"owner": lr.owner, "ttl_ms": milliseconds(lr.ttl), "wait_ms": milliseconds(wait), "description": lr.description}
	if lr.isShared {
		body["mode"] = "shared"
	}
	op := lockOperation(lr.name, "", body)
	op.id, op.wait = lr.id, min(wait, askAgain)
	// Without the preference, a sidecar would keep the lock after this process has died.
	op.header["Prefer"] = "renewal=client"
	op.read = func(answer *response) (err error) {
		granted.ends, granted.token, err = leaseOf(answer)
		return err
	}
	return op
}

// acquire retries the request until the lock is held or the wait is over.
func (lr *lockRequest) acquire(ctx context.Context) (*lease, error) {
	granted := &lease{sender: lr.sender, name: lr.name, ttl: lr.ttl}
	waitEnds := now() + lr.wait
	// If no request reaches a member, the endpoints are probably wrong. The operation then does not use its wait.
	unreached, reached := newBudget(ctx, lr.sender.timeout, 0), newBudget(ctx, lr.sender.timeout, lr.wait)
	attempts, isReached := lr.sender.newAttempts(lr.name), false
	for ctx.Err() == nil {
		op := lr.operation(waitEnds-now(), granted)
		answer, verdict, reason := attempts.send(ctx, op, reached)
		isReached = isReached || verdict != unsent
		switch {
		case verdict == done && granted.ends > now() && ctx.Err() == nil:
			return granted, nil
		case verdict == done:
			attempts.doubt, attempts.failure = errLateGrant, errLateGrant
		case verdict == refused && (now() >= waitEnds || !errors.Is(reason, ErrLockHeld)):
			return nil, op.rejected(answer, refusal(op.title, answer), attempts.doubt)
		case verdict == refused || verdict == unknown && ctx.Err() != nil:
			// The request was in the queue, so the store has not failed.
			attempts.failure = nil
		case ctx.Err() == nil:
			attempts.failure = reason
		}
		wait, err := attempts.backOff(ctx, op, answer, verdict)
		if err != nil {
			return nil, err
		}
		budget := unreached
		if isReached {
			budget = reached
		}
		if !budget.rest(ctx, wait) {
			break
		}
	}
	// A request that has failed can still have its place in the queue.
	if mayBeQueued := attempts.doubt != nil || isReached && ctx.Err() != nil; mayBeQueued && lr.leave() {
		attempts.doubt = nil
	}
	return nil, lr.operation(0, granted).gaveUp(ctx, attempts.doubt, attempts.failure)
}

// leave gives up the place in the queue, or the lock if it was already granted. It reports whether the store has confirmed that.
func (lr *lockRequest) leave() bool {
	left := make(chan bool, 1)
	go func() {
		var granted lease
		err := lr.sender.run(context.Background(), lr.operation(0, &granted))
		if err == nil {
			err = releaseGrant(lr.sender, lr.name, granted.token)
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
