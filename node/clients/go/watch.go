package annulus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"strings"
	"time"
)

const (
	// progressInterval is the longest time that a member may send no event. After silenceLimit without bytes, it counts as failed.
	progressInterval = "2s"
	silenceLimit     = 5 * time.Second
)

// errWatchClosed is the cause of a watch that the program has closed itself.
var errWatchClosed = errors.New("the watch was closed")

// Watch is a stream of changes. One goroutine at a time can read it, and any goroutine can close it.
//
//	connected ──the connection breaks, or the member is silent or ends the watch──▶ connecting to the next address
//	    ▲                                                                             │        │
//	    └────────────────────the member continues after the last id───────────────────┘        └──a permanent error──▶ ended
//
// A watch reads and reconnects only while the program waits for an event, so it has no queue. If the program reads too slowly for the store's
// history of changes, it receives a [ResetEvent].
type Watch struct {
	attempts
	op  *operation
	ctx context.Context
	end context.CancelCauseFunc

	// id belongs to the last complete block of the stream. It is never empty after [Client.Watch] has returned.
	id string
	// first is the event that [Client.Watch] has read to get an id, until the program reads it.
	first Event
	// err is the reason why the watch has ended.
	err error

	connection *watchConnection
	// hasFailed is whether a connection has failed since the last reset of the backoff.
	hasFailed bool
}

// Watch starts a watch of the keys and locks that the options [Prefix], [Key], [LockName] and [LockPrefix] name, up to 64 in total. Without
// them, it covers all keys. The watch receives every change after this call has returned, or after the id of the option [From].
//
// The client's timeout limits only this call. After that, the watch continues through failures of members, without gaps and without repeats.
// It ends with the context, with [Watch.Close] or [Client.Close], or with a permanent error such as [ErrAccessDenied].
func (c *Client) Watch(ctx context.Context, options ...WatchOption) (*Watch, error) {
	var chosen watchOptions
	err := applyOptions("watch", options, WatchOption.setWatch, &chosen)
	op := watchOperation(chosen)
	if err := cmp.Or(err, c.sender.checkCall(ctx, op.title), chosen.check(op.title)); err != nil {
		return nil, err
	}
	bound, end := c.sender.session.bind(ctx, 0)
	// The session must forget a watch whose context has ended.
	context.AfterFunc(bound, func() { end(nil) })
	w := &Watch{attempts: c.sender.newAttempts(""), op: op, ctx: bound, end: end, id: chosen.from}
	if err := w.connect(newBudget(ctx, c.sender.timeout, 0)); err != nil {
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
			w.err = w.reconnect(err)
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
		parse, isKnown := eventReaders[message.name]
		if isHeaderText(message.id) {
			w.id = message.id
		} else if isKnown {
			return nil, w.unexpected(fmt.Errorf("a %s event has no valid id", message.name))
		}
		if message.name == "error" {
			return nil, errors.New((&response{status: http.StatusServiceUnavailable, body: message.data}).problem().Detail)
		}
		if !isKnown {
			continue
		}
		event, err := parse(position{w.id}, message.data)
		if err != nil {
			return nil, w.unexpected(fmt.Errorf("a %s event is invalid: %w", message.name, err))
		}
		if _, isReset := event.(*ResetEvent); isReset {
			// Only a program that has received the start of a reset can use its rest.
			w.op.header["Prefer"] = "continue-reset"
		}
		return event, nil
	}
}

func (w *Watch) unexpected(reason error) error {
	return &Error{Operation: w.op.title, Kind: ErrUnavailable, Detail: "unexpected response: " + reason.Error()}
}
