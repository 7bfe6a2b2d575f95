package annulus

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"mime"
	"net/http"
	"strings"
	"time"
)

const (
	// progressInterval is the longest time that a member may send no event. After silenceLimit without bytes, it counts as failed.
	progressInterval = "2s"
	silenceLimit     = 5 * time.Second
	// stableTime is how long a connection must last to reset the backoff. Otherwise members that end each watch at once would cause a busy loop.
	stableTime = time.Second
	// longestRetryAfter limits the effect of Retry-After, because a watch has no deadline.
	longestRetryAfter = 30 * time.Second
)

var (
	// errWatchClosed is the cause of a watch that the program has closed itself.
	errWatchClosed = errors.New("the watch was closed")
	// errNoResponse is the cause of a connection that the client has ended because the member was silent.
	errNoResponse = errors.New("no response in time")
)

// Watch is a stream of changes. One goroutine at a time can read it, and any goroutine can close it.
//
//	connected ──the connection breaks, or the member is silent or ends the watch──▶ connecting to the next endpoint
//	    ▲                                                                             │        │
//	    └────────────────────the member continues after the last id───────────────────┘        └──a permanent error──▶ ended
//
// A watch reads and reconnects only while the program waits for an event, so it has no queue. If the program reads too slowly for the store's
// history of changes, it receives a [ResetEvent].
type Watch struct {
	sender *sender
	op     *operation
	ctx    context.Context
	end    context.CancelCauseFunc

	// id belongs to the last complete event. It is never empty after [Client.Watch] has returned.
	id string
	// first is the event that [Client.Watch] has read to get an id, until the program reads it.
	first Event
	// err is the reason why the watch has ended.
	err error

	// number selects the endpoint.
	number     int64
	connection *watchConnection
	pause      pause
	// hasFailed is whether a connection has failed since the last reset of the backoff.
	hasFailed bool
}

// watchConnection is a response that carries events.
type watchConnection struct {
	events *eventStream
	close  func()
	opened time.Time
}

// Watch starts a watch of the keys and locks that the options [Prefix], [Key], [LockName] and [LockPrefix] name, up to 64 in total. Without
// them, it covers all keys. The watch receives every change after this call has returned, or after the id of the option [From].
//
// The client's timeout limits only this call. After that, the watch continues through failures of members, without gaps and without repeats.
// It ends with the context, with [Watch.Close], or with a permanent error such as [ErrAccessDenied].
func (c *Client) Watch(ctx context.Context, options ...WatchOption) (*Watch, error) {
	var chosen watchOptions
	for _, option := range options {
		option.setWatch(&chosen)
	}
	op := watchOperation(chosen)
	if chosen.hasFrom && !isEventID(chosen.from) && (chosen.from != "" || !chosen.current) {
		return nil, invalid(op.title, "the id %q is not from an event or a listing; use Current to start without an id", chosen.from)
	}
	w := &Watch{sender: c.sender, op: op, id: chosen.from, number: c.sender.servers.current.Load()}
	w.ctx, w.end = context.WithCancelCause(ctx)
	deadline := time.Now().Add(c.sender.timeout)
	if earlier, isSet := ctx.Deadline(); isSet && earlier.Before(deadline) {
		deadline = earlier
	}
	if err := w.connect(deadline); err != nil {
		w.end(err)
		return nil, err
	}
	return w, nil
}

func watchOperation(chosen watchOptions) *operation {
	flags := fmt.Sprintf("values=%t&current=%t&progress=%s", chosen.values, chosen.current, progressInterval)
	return &operation{
		title:  strings.TrimSpace("watch " + strings.Join(chosen.targets, " ")),
		method: http.MethodGet,
		path:   "/v1/watch",
		query:  strings.Join(append(chosen.targets, flags), "&"),
		header: map[string]string{"Accept": "text/event-stream"},
		read:   func(*response) error { return errors.New("it is not a stream of events") },
	}
}

// isEventID reports whether a text is not empty, and can be sent in a header.
func isEventID(id string) bool {
	return id != "" && !strings.ContainsFunc(id, func(r rune) bool { return r < '!' || r > '~' })
}

// Events returns the events of [Watch.Next]. It ends without an error after [Watch.Close]. Otherwise it ends with an error, which is that of the
// context if that has ended. The watch stays open after a break, and another loop continues with the next event.
//
//	for event, err := range watch.Events() {
func (w *Watch) Events() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		for {
			event, err := w.Next()
			if errors.Is(err, errWatchClosed) || !yield(event, err) || err != nil {
				return
			}
		}
	}
}

// Next waits for the next event, also while the store is unavailable. An error means that the watch has ended, and all later calls return the
// same error. After [Watch.Close], the error is [context.Canceled].
func (w *Watch) Next() (Event, error) {
	for w.err == nil {
		if w.ctx.Err() != nil {
			w.err = w.op.gaveUp(w.ctx, nil, nil)
			break
		}
		if first := w.first; first != nil {
			w.first = nil
			return first, nil
		}
		event, err := w.read(w.connection.events)
		if err == nil {
			return event, nil
		}
		w.connection.close()
		if isPermanent(err) {
			w.err = err
		} else if w.ctx.Err() == nil {
			w.err = w.reconnect()
		}
	}
	w.end(w.err)
	return nil, w.err
}

// Close ends the watch, closes its connection, and interrupts a call that waits for an event. It can be called more than once.
func (w *Watch) Close() { w.end(errWatchClosed) }

// isPermanent reports whether an error ends the watch. All other errors end only one connection.
func isPermanent(err error) bool {
	_, isError := err.(*Error)
	return isError
}

// read returns the next event that this client knows, and advances the id. An event that it cannot parse is a permanent error: to skip it would
// lose a change, and another member would send it again.
func (w *Watch) read(events *eventStream) (Event, error) {
	for {
		message, err := events.next()
		if errors.Is(err, errEventTooLarge) {
			return nil, w.unexpected(err)
		}
		if err != nil {
			return nil, fmt.Errorf("the stream of events has ended: %w", err)
		}
		if message.name == "error" {
			return nil, errors.New((&response{status: http.StatusServiceUnavailable, body: message.data}).problem().Detail)
		}
		parse, isKnown := eventReaders[message.name]
		if isEventID(message.id) {
			w.id = message.id
		} else if isKnown {
			return nil, w.unexpected(fmt.Errorf("a %s event has no valid id", message.name))
		}
		if !isKnown {
			continue
		}
		event, err := parse(position{w.id}, message.data)
		if err != nil {
			return nil, w.unexpected(fmt.Errorf("a %s event is invalid: %w", message.name, err))
		}
		return event, nil
	}
}

func (w *Watch) unexpected(reason error) error {
	return &Error{Operation: w.op.title, Kind: ErrUnavailable, Detail: "unexpected response: " + reason.Error()}
}

// reconnect replaces a connection that has failed. It waits first only if the previous connection has also failed a short time ago.
func (w *Watch) reconnect() error {
	w.leave()
	if time.Since(w.connection.opened) >= stableTime {
		w.pause, w.hasFailed = pause{}, false
	}
	if w.hasFailed {
		// If the context ends now, connect reports that.
		_ = sleep(w.ctx, w.pause.next(nil))
	}
	w.hasFailed = true
	return w.connect(time.Time{})
}

// leave selects the next endpoint.
func (w *Watch) leave() {
	w.sender.servers.leave(w.number)
	w.number++
}

// connect tries the endpoints in turn, with a backoff after each round. With a zero deadline, only the context or a permanent error ends it.
func (w *Watch) connect(deadline time.Time) error {
	hasDeadline, total := !deadline.IsZero(), time.Until(deadline)
	endpoints := len(w.sender.servers.hosts)
	var unreached unsentAttempts
	// rejection is the last error response of this round. It can have a Retry-After.
	var rejection *response
	for tried := 1; w.ctx.Err() == nil; tried++ {
		limit := silenceLimit
		if hasDeadline {
			limit = min(total/attemptShare, silenceLimit, time.Until(deadline))
		}
		host := w.sender.servers.host(w.number)
		answer, reason := w.attempt(host, limit)
		if reason == nil {
			return nil
		}
		if w.ctx.Err() != nil {
			break
		}
		if isPermanent(reason) {
			return reason
		}
		reason = fmt.Errorf("%s: %w", host, reason)
		if unreached.note(reason, endpoints) {
			return unreached.denial(w.op)
		}
		w.leave()
		if answer != nil {
			rejection = answer
		}
		var wait time.Duration
		if tried%endpoints == 0 {
			wait, rejection = min(w.pause.next(rejection), longestRetryAfter), nil
		}
		if hasDeadline && time.Until(deadline)-wait < max(total/leastShare, 0) || sleep(w.ctx, wait) != nil {
			return w.op.gaveUp(w.ctx, nil, reason)
		}
	}
	return w.op.gaveUp(w.ctx, nil, nil)
}

// attempt starts the watch at one endpoint. If it fails, it returns the reason, and the response if there is one.
func (w *Watch) attempt(host string, limit time.Duration) (_ *response, err error) {
	ctx, cancel := context.WithCancelCause(w.ctx)
	interrupt := func() { cancel(errNoResponse) }
	defer time.AfterFunc(limit, interrupt).Stop()
	defer func() {
		if err != nil {
			cancel(nil)
		}
	}()
	if w.id != "" {
		w.op.header["Last-Event-ID"] = w.id
	}
	answer, err := w.sender.roundTrip(ctx, w.op, host, limit)
	if err != nil {
		return nil, err
	}
	if kind, _, _ := mime.ParseMediaType(answer.Header.Get("Content-Type")); answer.StatusCode != http.StatusOK || kind != "text/event-stream" {
		rejection, err := readResponse(ctx, answer, now())
		_, reason := w.op.judge(rejection, err)
		return rejection, reason
	}
	connection := &watchConnection{
		events: newEventStream(&timedReader{reader: answer.Body, limit: silenceLimit, interrupt: interrupt}),
		opened: time.Now(),
		close: func() {
			cancel(nil)
			_ = answer.Body.Close()
		},
	}
	// Without an id, the next connection would start later than this one, and miss the changes in between.
	if w.id == "" {
		if w.first, err = w.read(connection.events); err != nil {
			connection.close()
			return nil, err
		}
	}
	w.connection = connection
	return nil, nil
}
