package annulus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// Every error of this package is an [*Error]. With [errors.Is], it matches one of these, [context.Canceled] or [context.DeadlineExceeded].
var (
	// ErrKeyNotFound means that the key does not exist.
	ErrKeyNotFound = errors.New("the key does not exist")
	// ErrConditionFailed means that the key has a different version than the write requires. Nothing was changed.
	ErrConditionFailed = errors.New("the condition does not hold")
	// ErrLockHeld means that another client still held the lock when the wait was over.
	ErrLockHeld = errors.New("another client holds the lock")
	// ErrLockLost means that the lock is no longer held. Another client may hold it.
	ErrLockLost = errors.New("the lock is lost")
	// ErrInvalidRequest means that an argument is wrong, or that the store rejects the request. Retrying does not help.
	ErrInvalidRequest = errors.New("the request is invalid")
	// ErrAccessDenied means that the credentials are invalid, a right is missing, the store requires TLS, or a certificate was rejected.
	// Nothing was changed.
	ErrAccessDenied = errors.New("access is denied")
	// ErrOutcomeUnknown means that the write may or may not have been applied.
	ErrOutcomeUnknown = errors.New("the outcome is unknown")
	// ErrUnavailable means that the store could not handle the request in time, or not before its update is finished. Nothing was changed.
	// An error of the kind [context.DeadlineExceeded] also matches it if the store had failed, or had not responded for 250 ms.
	ErrUnavailable = errors.New("the store is unavailable")
)

// Error is an operation that failed.
type Error struct {
	// Operation identifies the call, such as `put "greeting"`.
	Operation string
	// Kind is one of the Err… values of this package, or the error of the context if that ended the operation and nothing was changed.
	Kind error
	// Problem is the name of the problem that the store reported, such as "lock-held", or empty.
	Problem string
	// Detail is a human-readable reason.
	Detail string
	// CurrentVersion is the version that the key has, if the kind is [ErrConditionFailed]. It is 0 if the key does not exist.
	CurrentVersion uint64
	// Holder is the client that holds the lock, if the kind is [ErrLockHeld]. It is nil without the right `inspect`.
	Holder *Holder

	// causes are the other errors that this one matches, such as that of the context.
	causes []error
}

// Holder is a client that holds a lock.
type Holder struct {
	Owner       string `json:"owner"`
	Description string `json:"description"`
	Token       uint64 `json:"token"`
}

// Error returns the operation, the kind and the detail.
func (e *Error) Error() string { return "annulus: " + e.Operation + ": " + e.reason() }

func (e *Error) reason() string {
	kind := e.Kind.Error()
	switch {
	case e.Detail == "":
		return kind
	case strings.HasPrefix(e.Detail, kind):
		return e.Detail
	}
	return kind + ": " + e.Detail
}

// Unwrap returns the kind, and the error of the context if that ended the operation.
func (e *Error) Unwrap() []error {
	return append([]error{e.Kind}, e.causes...)
}

// after turns the rejection of a retry into an unknown outcome, if doubt is set because an earlier request may have been applied.
func (e *Error) after(doubt error) *Error {
	if doubt == nil {
		return e
	}
	detail := fmt.Sprintf("%v; a retry was rejected: %s", doubt, e.Detail)
	failed := &Error{Operation: e.Operation, Kind: ErrOutcomeUnknown, Problem: e.Problem, Detail: detail}
	if e.Kind == ErrLockLost {
		failed.causes = []error{ErrLockLost}
	}
	return failed
}

// interruption is the error of an operation whose context has ended.
func interruption(ctx context.Context, operation string) *Error {
	failed := &Error{Operation: operation, Kind: ctx.Err(), causes: []error{ctx.Err()}}
	cause := context.Cause(ctx)
	if cause != ctx.Err() {
		failed.Detail = cause.Error()
	}
	var other *Error
	switch {
	case !errors.As(cause, &other):
	case other.Kind == ErrLockLost:
		failed.Kind, failed.Detail = ErrLockLost, other.Detail
	default:
		// The program has cancelled this operation with the error of another one, whose kind does not apply here.
		return failed
	}
	failed.causes = append(failed.causes, cause)
	return failed
}

// problem is the body of an error response (RFC 9457).
type problem struct {
	Type           string  `json:"type"`
	Detail         string  `json:"detail"`
	CurrentVersion uint64  `json:"current_version"`
	Holder         *Holder `json:"holder"`
}

// name returns the last part of the type, such as "lock-held".
func (p *problem) name() string {
	return p.Type[strings.LastIndexByte(p.Type, '/')+1:]
}

// kinds maps the problems that callers need to distinguish. All others are invalid requests.
var kinds = map[string]error{
	"key-not-found":         ErrKeyNotFound,
	"condition-failed":      ErrConditionFailed,
	"lock-held":             ErrLockHeld,
	"lock-lost":             ErrLockLost,
	"lock-not-held":         ErrLockLost,
	"stale-token":           ErrLockLost,
	"idempotency-forgotten": ErrOutcomeUnknown,
	"tls-disabled":          ErrAccessDenied,
	"tls-required":          ErrAccessDenied,
	"update-unfinished":     ErrUnavailable,
}

// refusal is the error of a response that reports a problem.
func refusal(operation string, answer *response) *Error {
	problem := answer.problem()
	kind, found := kinds[problem.name()]
	if answer.status == http.StatusUnauthorized || answer.status == http.StatusForbidden {
		kind = ErrAccessDenied
	} else if !found {
		kind = ErrInvalidRequest
	}
	return &Error{
		Operation:      operation,
		Kind:           kind,
		Problem:        problem.name(),
		Detail:         problem.Detail,
		CurrentVersion: problem.CurrentVersion,
		Holder:         problem.Holder,
	}
}

// problem reads the body of an error response. A response that is not from a store has no type, only a detail.
func (r *response) problem() *problem {
	if r.parsed != nil {
		return r.parsed
	}
	r.parsed = &problem{}
	if err := json.Unmarshal(r.body, r.parsed); err != nil || r.parsed.Type == "" {
		r.parsed = &problem{Detail: fmt.Sprintf("unexpected response %d %s", r.status, http.StatusText(r.status))}
	}
	return r.parsed
}

// invalid is the error of a call that is wrong before anything is sent.
func invalid(operation, format string, arguments ...any) *Error {
	return &Error{Operation: operation, Kind: ErrInvalidRequest, Detail: fmt.Sprintf(format, arguments...)}
}
