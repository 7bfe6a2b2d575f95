package annulus

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"
)

// A frozen member accepts connections and never responds. A request alone cannot distinguish it from a member that is slow, or that keeps the
// request in a queue. So the client sends a health check while a request has no response.

const (
	// checkInterval is the silence before the first health check, and the time between two checks.
	checkInterval = time.Second
	// checkTimeout is the time in which a live member responds to a health check.
	checkTimeout = 1500 * time.Millisecond
	// frozenAfter is the time that it takes to detect a frozen member.
	frozenAfter = checkInterval + checkTimeout
)

// The causes of a request that the client has abandoned.
var (
	errNoResponse = errors.New("no response in time")
	errFrozen     = errors.New("no response in time, not even to a health check")
)

// monitor abandons a request if it is silent for too long, or if its member is frozen or unready and there is another address.
type monitor struct {
	// ctx is the context of the request.
	ctx     context.Context
	abandon context.CancelCauseFunc
	// stop ends the monitor, but not the request.
	stop func()
	// progress is the time of the last bytes, by the clock of awake.
	progress atomic.Int64
}

// startMonitor needs no goroutine for a request with a quick response. The caller must close the monitor.
func (s *sender) startMonitor(ctx context.Context, op *operation, address string, limit time.Duration) *monitor {
	return s.resumeMonitor(ctx, op, address, limit, awake())
}

// resumeMonitor is like startMonitor, for a request that has been silent since a time of the clock awake.
func (s *sender) resumeMonitor(ctx context.Context, op *operation, address string, limit, since time.Duration) *monitor {
	m := &monitor{}
	m.ctx, m.abandon = context.WithCancelCause(ctx)
	m.progress.Store(int64(since))
	running, stop := context.WithCancel(m.ctx)
	isFrozen := func() bool { return !op.isBackground && limit > frozenAfter && s.isFrozen(running, op, address) }
	isUnready := func() bool { return !op.isBackground && s.servers.isUnready(address) }
	timer := time.AfterFunc(min(limit, checkInterval)-m.silence(), func() {
		if cause := m.awaitFailure(running, limit, isFrozen, isUnready); running.Err() == nil {
			m.abandon(cause)
		}
	})
	m.stop = func() {
		timer.Stop()
		stop()
	}
	return m
}

// awaitFailure returns the reason to abandon the request, or the error of the context.
func (m *monitor) awaitFailure(ctx context.Context, limit time.Duration, isFrozen, isUnready func() bool) error {
	for {
		silence := m.silence()
		if silence >= limit {
			return errNoResponse
		}
		if silence >= checkInterval && isUnready() {
			return errUnready
		}
		// Bytes that arrive during the health check also prove that the member is alive.
		if silence >= checkInterval && isFrozen() && m.silence() >= silence {
			return errFrozen
		}
		if err := sleep(ctx, min(checkInterval, limit-m.silence())); err != nil {
			return err
		}
	}
}

func (m *monitor) silence() time.Duration { return awake() - time.Duration(m.progress.Load()) }

// Write notes that bytes of the response have arrived.
func (m *monitor) Write(received []byte) (int, error) {
	m.progress.Store(int64(awake()))
	return len(received), nil
}

// close ends the monitor and the request.
func (m *monitor) close() {
	m.stop()
	m.abandon(nil)
}

// isFrozen reports whether the member fails a health check. The only address is never checked, because the client would not leave it.
func (s *sender) isFrozen(ctx context.Context, op *operation, address string) bool {
	if op.wait > 0 {
		s.findMembers()
	}
	if !s.servers.hasAlternative(address) {
		return false
	}
	if check := s.checkHealth(address); check != nil {
		select {
		case <-check:
		case <-ctx.Done():
		}
	}
	return s.servers.hasFailed(address)
}

// checkHealth starts a health check, or joins the one in progress. The channel is closed when the state of the address has the result. It is
// nil if the address has just responded.
func (s *sender) checkHealth(address string) <-chan struct{} {
	s.servers.mutex.Lock()
	defer s.servers.mutex.Unlock()
	state := s.servers.state(address)
	if state.check == nil && (state.hasFailed || time.Since(state.responded) >= checkInterval) {
		state.check = make(chan struct{})
		go s.runHealthCheck(address, state)
	}
	return state.check
}

// runHealthCheck accepts every response, because a proxy may not pass on the path.
func (s *sender) runHealthCheck(address string, state *addressState) {
	op := &operation{method: http.MethodGet, path: "/healthz", isBackground: true}
	answer, err := s.send(context.Background(), op, target{address: address}, limits{silence: checkTimeout})
	if lost := (*lostRequest)(nil); errors.As(err, &lost) {
		s.servers.noteFailure(address, lost.isSilent)
	} else {
		s.servers.noteResponse(address)
	}
	s.servers.mutex.Lock()
	defer s.servers.mutex.Unlock()
	if err == nil && answer.header.Get("Annulus-Ready") == "false" {
		s.startProbe(address)
	}
	close(state.check)
	state.check = nil
}
