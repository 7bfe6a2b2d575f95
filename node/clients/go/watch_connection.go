package annulus

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"mime"
	"net/http"
	"time"
)

const (
	// stableTime is how long a connection must last to reset the backoff. Otherwise members that end each watch at once would cause a busy loop.
	stableTime = time.Second
	// longestRetryAfter limits the effect of Retry-After, because a watch has no deadline.
	longestRetryAfter = 30 * time.Second
)

// watchConnection is a response that carries events.
type watchConnection struct {
	events  *eventStream
	monitor *monitor
	body    io.Closer
	opened  time.Time
}

func newWatchConnection(monitor *monitor, body io.ReadCloser) *watchConnection {
	// From here on, only the time in which the program waits for an event counts as silence.
	monitor.stop()
	c := &watchConnection{monitor: monitor, body: body, opened: time.Now()}
	c.events = newEventStream(&timedReader{reader: body, limit: silenceLimit, interrupt: c.interrupt})
	return c
}

func (c *watchConnection) interrupt() { c.monitor.abandon(errNoResponse) }

func (c *watchConnection) wasSilent() bool { return context.Cause(c.monitor.ctx) == errNoResponse }

func (c *watchConnection) close() {
	c.monitor.close()
	_ = c.body.Close()
}

// reconnect replaces a connection that has failed. It waits first only if the previous connection has also failed a short time ago.
func (w *Watch) reconnect(failure error) error {
	if w.connection.wasSilent() {
		w.servers.noteFailure(w.target.address, true)
	}
	w.failure = fmt.Errorf("%s: %w", w.target.address, failure)
	w.sender.refreshAfterFailure()
	w.leave()
	w.startRound()
	if time.Since(w.connection.opened) >= stableTime {
		w.pause, w.hasFailed = pause{}, false
	}
	if w.hasFailed {
		// If the context ends now, connect reports that.
		_ = sleep(w.ctx, w.pause.next(nil))
	}
	w.hasFailed = true
	return w.connect(newBudget(context.Background(), endless, 0))
}

// connect tries the addresses in turn, with a backoff after each round.
func (w *Watch) connect(budget budget) error {
	budget.total = min(budget.total, attemptShare*silenceLimit)
	// rejection is the last error response of this round. It can have a Retry-After.
	var rejection *response
	for w.ctx.Err() == nil {
		answer, reason := w.attempt(budget)
		if reason == nil {
			return nil
		}
		if w.ctx.Err() != nil {
			break
		}
		if isPermanent(reason) {
			return reason
		}
		w.failure, rejection = reason, cmp.Or(answer, rejection)
		isRoundOver, err := w.advance(w.op)
		if err != nil {
			return err
		}
		var wait time.Duration
		if isRoundOver {
			wait, rejection = min(w.pause.next(rejection), longestRetryAfter), nil
		}
		if !budget.rest(w.ctx, wait) {
			break
		}
	}
	return w.op.gaveUp(w.ctx, nil, w.failure)
}

// attempt starts the watch at the next address. If it fails, it returns the reason, and the response if there is one.
func (w *Watch) attempt(budget budget) (*response, error) {
	if w.id != "" {
		w.op.header["Last-Event-ID"] = w.id
	}
	limits := w.begin(w.op, budget)
	monitor := w.sender.startMonitor(w.ctx, w.op, w.target.address, limits.silence)
	answer, err := w.sender.roundTrip(monitor.ctx, w.op, w.target, limits.store)
	if err == nil && isEventStream(answer) {
		head := &response{status: answer.StatusCode, header: answer.Header}
		return head, w.open(head, newWatchConnection(monitor, answer.Body), min(budget.share(), time.Until(budget.deadline)))
	}
	defer monitor.close()
	var rejection *response
	if err == nil {
		rejection, err = readResponse(monitor, answer, now())
	}
	_, reason := w.record(w.ctx, w.op, rejection, err)
	return rejection, reason
}

func isEventStream(answer *http.Response) bool {
	kind, _, _ := mime.ParseMediaType(answer.Header.Get("Content-Type"))
	return answer.StatusCode == http.StatusOK && kind == "text/event-stream"
}

// open makes a stream the connection of the watch. It reads the first event within limit in two cases. A stream with Retry-After is a temporary
// rejection, whose event has the reason. And without an id, the next connection would start later, and miss the changes in between.
func (w *Watch) open(head *response, connection *watchConnection, limit time.Duration) (err error) {
	w.hasReached = true
	w.sender.learn(w.target.address, "", head)
	if w.id == "" || head.header.Get("Retry-After") != "" {
		defer time.AfterFunc(limit, connection.interrupt).Stop()
		w.first, err = w.read(connection.events)
	}
	if err == nil {
		w.connection = connection
		return nil
	}
	connection.close()
	if isPermanent(err) {
		return err
	}
	return fmt.Errorf("%s: %w", w.target.address, err)
}
