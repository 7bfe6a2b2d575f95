package annulus

import (
	"context"
	"runtime"
	"time"
)

// transactionMemory is how long an operation may repeat a transaction. The store remembers ids for 10 minutes.
const transactionMemory = 8 * time.Minute

// sender sends operations to a store.
type sender struct {
	*connector
	servers  *servers
	session  *session
	combiner *combiner
	// timeout limits an operation with all of its requests.
	timeout time.Duration
}

// do runs an operation of the program. It also ends soon after the client is closed.
func (s *sender) do(ctx context.Context, op *operation) error {
	if err := s.checkCall(ctx, op.title); err != nil {
		return err
	}
	defer runtime.KeepAlive(ctx)
	return s.runInSession(withoutPin(ctx), s.session.enter(), op)
}

// run sends a request until its outcome is known, or the time of the sender or the context is over.
func (s *sender) run(ctx context.Context, op *operation) error {
	return s.runInSession(ctx, nil, op)
}

// runInSession is like run. It also ends soon after the session, unless that is nil.
func (s *sender) runInSession(ctx, session context.Context, op *operation) error {
	if ctx.Err() != nil {
		return op.gaveUp(ctx, nil, nil)
	}
	budget := newBudget(ctx, s.timeout, 0)
	timed := &callContext{caller: ctx, session: session, deadline: budget.deadline}
	defer timed.close()
	// Idempotency keys expire in the store even while this machine is suspended.
	began := recentNow()
	attempts := s.newAttempts(op.key)
	for {
		if attempts.doubt != nil {
			age := now() - began
			if op.id != "" {
				op.setHeader(idempotencyAge, durationText(max(age, 1)))
			}
			if op.effect == transactional && age > transactionMemory {
				break
			}
		}
		limits := attempts.begin(op, budget)
		answer, err := s.sendCombined(timed, op, attempts.target, limits)
		verdict, reason := attempts.record(timed, op, answer, err)
		switch verdict {
		case done:
			return nil
		case refused:
			return op.rejected(answer, refusal(op.title, answer), attempts.doubt)
		}
		// A short deadline of the caller is not a failure of the store.
		if timed.Err() == nil || !budget.isCallers || now()-began >= shortestAttempt {
			attempts.failure = reason
		}
		// The next primary can have the write, but has neither its idempotency key nor the id of its transaction.
		if attempts.doubt != nil && isNotPrimary(answer) {
			break
		}
		wait, err := attempts.backOff(timed, op, answer, verdict)
		if err != nil {
			return err
		}
		if !budget.rest(timed, wait) {
			break
		}
	}
	if budget.isCallers && timed.Err() != nil {
		// The two contexts have separate timers.
		<-timed.bound.Done()
	}
	return op.gaveUp(timed.started().bound, attempts.doubt, attempts.failure)
}
