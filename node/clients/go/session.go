package annulus

import (
	"context"
	"errors"
	"sync"
	"time"
)

// closeDelay is the time that an operation in progress has to finish after the client is closed. Waits end at once.
const closeDelay = time.Second

// errClientClosed is the cause of the calls that [Client.Close] ends.
var errClientClosed = errors.New("the client was closed")

// session is the time from a call of the program to the next [Client.Close]. A call after that starts a new session.
type session struct {
	mutex sync.Mutex
	ctx   context.Context
	end   context.CancelFunc
}

func newSession() *session {
	ctx, end := context.WithCancel(context.Background())
	return &session{ctx: ctx, end: end}
}

// current returns the context for background work. It has ended if the client is closed.
func (s *session) current() context.Context {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.ctx
}

// bind returns the context for a call of the program. It ends at the latest when the client has been closed for delay.
func (s *session) bind(ctx context.Context, delay time.Duration) (context.Context, context.CancelCauseFunc) {
	return bindTo(s.enter(), ctx, delay)
}

// enter returns the context of the session to which a new call belongs.
func (s *session) enter() context.Context {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.ctx.Err() != nil {
		s.ctx, s.end = context.WithCancel(context.Background())
	}
	return s.ctx
}

// bindTo is like bind, for a call that has already entered its session.
func bindTo(session, ctx context.Context, delay time.Duration) (context.Context, context.CancelCauseFunc) {
	bound, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(session, func() {
		// An error means that the call has ended.
		_ = sleep(bound, delay)
		cancel(errClientClosed)
	})
	return bound, func(cause error) {
		stop()
		cancel(cause)
	}
}

func (s *session) close() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.end()
}
