package annulus

import (
	"context"
	"sync"
	"time"
)

// callContext is the context of the requests of one operation. It ends with the caller's context, at the deadline, or soon after the end of
// the session. Its timers start at its first use, because they cost more than the rest of an operation that shares a batch.
type callContext struct {
	caller context.Context
	// session is nil if the operation continues after [Client.Close].
	session  context.Context
	deadline time.Time

	once sync.Once
	// bound has no deadline of its own, and timed has.
	bound, timed context.Context
	unbind       context.CancelCauseFunc
	cancel       context.CancelFunc
}

func (c *callContext) started() *callContext {
	c.once.Do(func() {
		if c.bound = c.caller; c.session != nil {
			c.bound, c.unbind = bindTo(c.session, c.caller, closeDelay)
		}
		c.timed, c.cancel = context.WithDeadline(c.bound, c.deadline)
	})
	return c
}

// Deadline implements [context.Context].
func (c *callContext) Deadline() (time.Time, bool) { return c.deadline, true }

// Done implements [context.Context].
func (c *callContext) Done() <-chan struct{} { return c.started().timed.Done() }

// Err implements [context.Context].
func (c *callContext) Err() error { return c.started().timed.Err() }

// Value implements [context.Context].
func (c *callContext) Value(key any) any { return c.started().timed.Value(key) }

// close stops the timers.
func (c *callContext) close() {
	if c.cancel != nil {
		c.cancel()
	}
	if c.unbind != nil {
		c.unbind(nil)
	}
}
