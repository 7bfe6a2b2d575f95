package annulus

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// Names of headers. http.Transport retries requests with an `Idempotency-Key` itself when a connection is lost. In this spelling it does
// not recognize the header, so that each retry comes from this package and has the right age and timeout. Servers ignore the case.
const (
	idempotencyKey = "idempotency-key"
	idempotencyAge = "idempotency-age"
)

const fenceHeader = "Annulus-Fence"

// effect describes the consequence of retrying a request.
type effect int

const (
	// reading changes nothing.
	reading effect = iota
	// repeatable is applied once, or has the same result each time. The response to a retry is the outcome.
	repeatable
	// transactional is applied once. But the first request may still be in progress while the store rejects a retry.
	transactional
)

// operation is a request that can be sent to any member.
type operation struct {
	// title names it in errors.
	title  string
	effect effect
	// key is the key or the lock whose leader should receive the request. It is empty if all members are equally good.
	key    string
	method string
	// path is percent-encoded.
	path  string
	query string
	// header is sent without canonicalizing its names.
	header map[string]string
	// id is the idempotency key, or empty. It is not in header, so that most writes need no map.
	id   string
	body []byte
	// wait is the time for which a healthy member may keep the request in a queue.
	wait time.Duration
	// isUrgent is whether a retry is better than waiting for a slow member.
	isUrgent bool
	// isBackground is whether the library sends the request for its own use. Such a request starts no health check.
	isBackground bool
	// isForKey is whether it is a get, a put or a delete of the key. It then has no path, and can share a batch.
	isForKey bool
	// onConnection runs before the first byte of a request is sent, unless it is nil.
	onConnection func()
	// read parses a successful response, and fails if it is invalid.
	read func(*response) error
}

func (op *operation) setHeader(name, value string) {
	if op.header == nil {
		op.header = make(map[string]string)
	}
	op.header[name] = value
}

// verdict classifies the result of an attempt.
type verdict int

const (
	// done: the response is the outcome.
	done verdict = iota
	// refused: the store rejects the operation.
	refused
	// unsent: nothing was sent.
	unsent
	// later: nothing was changed, and the client should back off.
	later
	// unknown: it may have been applied.
	unknown
)

// judge classifies an attempt, and returns the reason if it failed.
func (op *operation) judge(answer *response, err error) (verdict, error) {
	if err != nil {
		if lost := (*lostRequest)(nil); errors.As(err, &lost) && !lost.sent {
			return unsent, err
		}
		return unknown, err
	}
	switch status := answer.status; {
	case status < 300 || status == http.StatusNotModified:
		if err := op.read(answer); err != nil {
			return unknown, fmt.Errorf("unexpected response: %w", err)
		}
		return done, nil
	case status == http.StatusRequestTimeout, status == http.StatusTooManyRequests, status == http.StatusServiceUnavailable,
		status == http.StatusInsufficientStorage, status == http.StatusConflict && answer.problem().name() == "txn-conflict":
		return later, errors.New(answer.problem().Detail)
	case status >= 400 && status < 500:
		return refused, refusal(op.title, answer)
	}
	return unknown, errors.New(answer.problem().Detail)
}

// rejected returns the error of an operation that the store has rejected. doubt is set if an earlier request may have been applied.
func (op *operation) rejected(answer *response, rejection *Error, doubt error) error {
	if doubt == nil || op.settles(answer, rejection) {
		return rejection
	}
	return rejection.after(doubt)
}

// settles reports whether the rejection of a retry is also the outcome of the earlier requests. A proxy does not know these requests. A member
// checks credentials, fences and its own state before it looks for them.
func (op *operation) settles(answer *response, rejection *Error) bool {
	if rejection.Kind == ErrAccessDenied || rejection.Kind == ErrUnavailable || rejection.Problem == "stale-token" || rejection.Problem == "" {
		return false
	}
	isMalformed := answer.status == http.StatusBadRequest || answer.status == http.StatusRequestEntityTooLarge
	return isMalformed || op.effect != transactional
}

// gaveUp returns the error of an operation without an outcome. doubt is set if a request may have been applied. failure is the last failure of
// the store, if there was one.
func (op *operation) gaveUp(ctx context.Context, doubt, failure error) error {
	failed := &Error{Operation: op.title, Kind: ErrUnavailable}
	if ctx.Err() != nil {
		failed = interruption(ctx, op.title)
	}
	switch {
	case doubt != nil:
		failed.Kind, failed.Detail = ErrOutcomeUnknown, doubt.Error()
	case failure != nil && failed.Kind == ErrUnavailable:
		failed.Detail = failure.Error()
	case failure != nil && failed.Kind == context.DeadlineExceeded:
		failed.Detail, failed.causes = failure.Error(), append(failed.causes, ErrUnavailable)
	}
	return failed
}
