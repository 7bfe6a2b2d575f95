package annulus

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// attemptShare divides an operation's timeout to get the timeout of one request, so that a hanging member cannot use all the time.
	attemptShare = 4
	// longestAttempt caps the timeout of one request.
	longestAttempt = 15 * time.Second
	// leastShare divides an operation's timeout to get the minimum time for another request. With less, the response would be too late.
	leastShare = 20
	// connectTimeout limits how long a connection takes.
	connectTimeout = 2 * time.Second
	// idleTimeout is how long an unused connection is kept. Members close theirs after 10 s.
	idleTimeout = 4 * time.Second
	// firstPause and longestPause bound the backoff between rounds, which doubles each time.
	firstPause   = 10 * time.Millisecond
	longestPause = 500 * time.Millisecond
	// maxResponse limits the bytes of a response. Members send at most a few MiB.
	maxResponse = 64 << 20
	// transactionMemory is how long an operation may repeat a transaction. The store remembers ids for 10 minutes.
	transactionMemory = 8 * time.Minute
)

// Names of headers. http.Transport retries requests with an `Idempotency-Key` itself when a connection is lost. In this spelling it does
// not recognize the header, so that each retry comes from this package and has the right age and timeout. Servers ignore the case.
const (
	idempotencyKey = "idempotency-key"
	idempotencyAge = "idempotency-age"
)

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

// operation is a request that can be sent to any endpoint.
type operation struct {
	// title names it in errors.
	title  string
	effect effect
	method string
	// path is percent-encoded.
	path  string
	query string
	// header is sent without canonicalizing its names.
	header map[string]string
	body   []byte
	// read parses a successful response, and fails if it is invalid.
	read func(*response) error
}

// response is a complete response from an endpoint.
type response struct {
	status int
	header http.Header
	body   []byte
	// sent is when the request was sent, by the clock of [now]. A lease counts from then.
	sent time.Duration
}

// lostRequest is a request without a response.
type lostRequest struct {
	// sent is whether the store may have received it.
	sent bool
	// isRejected is whether one side rejected the TLS handshake.
	isRejected bool
	reason     error
}

func (e *lostRequest) Error() string { return e.reason.Error() }

// servers are the endpoints of a store. All operations use the same one until it fails.
type servers struct {
	hosts   []string
	current atomic.Int64
}

// leave makes operations use the next endpoint, unless another operation has done that already.
func (s *servers) leave(number int64) {
	s.current.CompareAndSwap(number, number+1)
}

func (s *servers) host(number int64) string {
	return s.hosts[number%int64(len(s.hosts))]
}

// sender sends operations to a store.
type sender struct {
	*connector
	servers *servers
	// timeout limits an operation with all of its requests.
	timeout time.Duration
}

// newTransport returns a transport for HTTP/1.1 without a proxy.
func newTransport(config *tls.Config) *http.Transport {
	dialer := &net.Dialer{Timeout: connectTimeout}
	return &http.Transport{
		DialContext:         dialer.DialContext,
		TLSClientConfig:     config,
		TLSHandshakeTimeout: connectTimeout,
		DisableCompression:  true,
		IdleConnTimeout:     idleTimeout,
		MaxIdleConnsPerHost: 64,
	}
}

// send sends one request and reads the response. The store has a little less time than the request.
func (s *sender) send(ctx context.Context, op *operation, host string, limit, storeTime time.Duration) (*response, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	sent := now()
	answer, err := s.roundTrip(ctx, op, host, storeTime)
	if err != nil {
		return nil, err
	}
	return readResponse(ctx, answer, sent)
}

// roundTrip sends one request and waits for the header of the response. The caller must close the body.
func (s *sender) roundTrip(ctx context.Context, op *operation, host string, storeTime time.Duration) (*http.Response, error) {
	var connection atomic.Pointer[net.Conn]
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { connection.Store(&info.Conn) }}
	target := s.scheme + host + op.path + "?timeout=" + durationText(min(storeTime-min(storeTime/5, 500*time.Millisecond), time.Minute))
	if op.query != "" {
		target += "&" + op.query
	}
	request, err := http.NewRequestWithContext(httptrace.WithClientTrace(ctx, trace), op.method, target, bytes.NewReader(op.body))
	if err != nil {
		return nil, &lostRequest{reason: err}
	}
	for name, value := range op.header {
		request.Header[name] = []string{value}
	}
	if token := s.token(); token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	answer, err := s.transport().RoundTrip(request)
	if err != nil {
		used := connection.Load()
		if used != nil && errors.Is(err, net.ErrClosed) {
			err = closeReason(*used, err)
		}
		if rejection := tlsRejection(err, used != nil); rejection != nil {
			return nil, &lostRequest{isRejected: true, reason: rejection}
		}
		return nil, &lostRequest{sent: used != nil, reason: explained(ctx, err)}
	}
	return answer, nil
}

// readResponse reads and closes the body of a response.
func readResponse(ctx context.Context, answer *http.Response, sent time.Duration) (*response, error) {
	defer answer.Body.Close()
	body, err := io.ReadAll(io.LimitReader(answer.Body, maxResponse+1))
	if err != nil {
		return nil, &lostRequest{sent: true, reason: explained(ctx, err)}
	}
	if len(body) > maxResponse {
		return nil, &lostRequest{sent: true, reason: fmt.Errorf("the response has more than %d bytes", maxResponse)}
	}
	return &response{status: answer.StatusCode, header: answer.Header, body: body, sent: sent}, nil
}

// closeReason returns why the transport closed a connection while it was writing. The transport reports only the failed write, but a TLS
// connection keeps the error of its last read, such as an alert.
func closeReason(closed net.Conn, writeError error) error {
	if _, err := closed.Read(make([]byte, 1)); err != nil && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return writeError
}

// explained replaces errors that do not name the reason.
func explained(ctx context.Context, err error) error {
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return errors.New("no response in time")
	case errors.As(err, new(tls.RecordHeaderError)):
		return errors.New("the port responded without TLS: the member has no certificate, or too many connections")
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the connection was closed before the response")
	}
	return err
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

// unsentAttempts are the latest attempts in a row that reached no member.
type unsentAttempts struct {
	count     int
	rejection error
}

// note adds an attempt. It reports whether all endpoints have failed, at least one of them with a rejected TLS handshake.
func (u *unsentAttempts) note(reason error, endpoints int) bool {
	var lost *lostRequest
	if !errors.As(reason, &lost) || lost.sent {
		*u = unsentAttempts{}
		return false
	}
	u.count++
	if lost.isRejected {
		u.rejection = reason
	}
	return u.rejection != nil && u.count >= endpoints
}

// denial is the error of an operation that ends with these attempts.
func (u *unsentAttempts) denial(op *operation) error {
	return &Error{Operation: op.title, Kind: ErrAccessDenied, Detail: u.rejection.Error()}
}

// pause is the backoff between rounds of attempts.
type pause struct{ longest time.Duration }

// next returns the next backoff with jitter, or the store's Retry-After if that is longer.
func (p *pause) next(answer *response) time.Duration {
	p.longest = min(max(2*p.longest, firstPause), longestPause)
	jittered := p.longest/2 + rand.N(p.longest/2)
	if answer == nil {
		return jittered
	}
	seconds, err := strconv.ParseUint(answer.header.Get("Retry-After"), 10, 16)
	if err != nil {
		return jittered
	}
	return max(time.Duration(seconds)*time.Second, jittered)
}

// sleep waits. It fails if the context ends first.
func sleep(ctx context.Context, duration time.Duration) error {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// do sends a request until its outcome is known, or the time of the sender or the context is over.
func (s *sender) do(ctx context.Context, op *operation) error {
	if ctx.Err() != nil {
		return op.gaveUp(ctx, nil, nil)
	}
	timed, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	// Idempotency keys expire in the store even while this machine is suspended.
	began := now()
	deadline, _ := timed.Deadline()
	total := time.Until(deadline)
	number, tried := s.servers.current.Load(), 0
	var pause pause
	var doubt error
	var unreached unsentAttempts
	for {
		age := now() - began
		if _, isNamed := op.header[idempotencyKey]; isNamed && doubt != nil {
			op.header[idempotencyAge] = durationText(max(age, 1))
		}
		if op.effect == transactional && doubt != nil && age > transactionMemory {
			return op.gaveUp(ctx, doubt, doubt)
		}
		limit := min(total/attemptShare, longestAttempt, time.Until(deadline))
		host := s.servers.host(number)
		answer, err := s.send(timed, op, host, limit, limit)
		verdict, reason := op.judge(answer, err)
		switch verdict {
		case done:
			return nil
		case refused:
			if errors.Is(reason, ErrAccessDenied) {
				return withDoubt(reason, doubt)
			}
			if doubt != nil && !op.settles(answer) {
				return op.gaveUp(ctx, doubt, reason)
			}
			return reason
		}
		reason = fmt.Errorf("%s: %w", host, reason)
		if verdict == unknown && op.effect != reading && doubt == nil {
			doubt = reason
		}
		if unreached.note(reason, len(s.servers.hosts)) {
			return withDoubt(unreached.denial(op), doubt)
		}
		s.servers.leave(number)
		number++
		tried++
		var wait time.Duration
		if verdict == later || tried == len(s.servers.hosts) {
			wait, tried = pause.next(answer), 0
		}
		if time.Until(deadline)-wait < total/leastShare || sleep(timed, wait) != nil {
			return op.gaveUp(ctx, doubt, reason)
		}
	}
}

// settles reports whether a rejected retry means that the first request was not done either.
func (op *operation) settles(answer *response) bool {
	return op.effect != transactional || answer.status == http.StatusBadRequest || answer.status == http.StatusRequestEntityTooLarge
}

// withDoubt turns denied access into an unknown outcome if an earlier request may have been applied. It leaves other errors unchanged.
func withDoubt(err, doubt error) error {
	var denied *Error
	if doubt == nil || !errors.As(err, &denied) || denied.Kind != ErrAccessDenied {
		return err
	}
	detail := fmt.Sprintf("%v; a retry was rejected: %s", doubt, denied.Detail)
	return &Error{Operation: denied.Operation, Kind: ErrOutcomeUnknown, Problem: denied.Problem, Detail: detail}
}

// gaveUp returns the error of an operation without an outcome. doubt is set if an earlier request may have been applied.
func (op *operation) gaveUp(ctx context.Context, doubt, last error) error {
	failed := &Error{Operation: op.title, Kind: ErrUnavailable}
	reason := last
	if ctx.Err() != nil {
		reason = context.Cause(ctx)
		failed.causes = []error{ctx.Err(), reason}
		if errors.Is(ctx.Err(), context.Canceled) {
			failed.Kind = ctx.Err()
		}
		// A lock was lost before the write was sent.
		if lost := (*Error)(nil); errors.As(reason, &lost) {
			failed.Kind, reason = lost.Kind, errors.New(lost.Detail)
		}
	}
	if doubt != nil {
		failed.Kind, reason = ErrOutcomeUnknown, doubt
	}
	if reason != nil && reason != failed.Kind {
		failed.Detail = reason.Error()
	}
	return failed
}
