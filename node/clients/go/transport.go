package annulus

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// connectTimeout limits how long a connection takes.
	connectTimeout = 2 * time.Second
	// idleTimeout is how long an unused connection is kept. Members close theirs after 10 s.
	idleTimeout = 4 * time.Second
	// maxResponse limits the bytes of a response. Members send at most a few MiB.
	maxResponse = 64 << 20
	// connectionBufferBytes lets a usual batch pass with one system call.
	connectionBufferBytes = 16 << 10
)

// response is a complete response from an endpoint.
type response struct {
	status int
	header http.Header
	body   []byte
	// sent is when the request was sent, by the clock of [now]. A lease counts from then.
	sent time.Duration
	// version and ttl replace their headers in the result of an item of a batch. They are 0 otherwise.
	version uint64
	ttl     time.Duration
	// isLearned is true for a successful item that names no other leader. Its flight has already updated the state of the member.
	isLearned bool
	// parsed keeps the result of the method problem.
	parsed *problem
}

// lostRequest is a request without a response.
type lostRequest struct {
	// sent is whether the store may have received it.
	sent bool
	// isRejected is whether one side rejected the TLS handshake.
	isRejected bool
	// isSilent is whether the member did not respond in time.
	isSilent bool
	reason   error
}

func (e *lostRequest) Error() string { return e.reason.Error() }

// asLost returns nil unless the error is a lost request.
func asLost(err error) *lostRequest {
	if err == nil {
		return nil
	}
	var lost *lostRequest
	errors.As(err, &lost)
	return lost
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
		ReadBufferSize:      connectionBufferBytes,
		WriteBufferSize:     connectionBufferBytes,
	}
}

// send sends one request and reads the response.
func (s *sender) send(ctx context.Context, op *operation, to target, limits limits) (*response, error) {
	monitor := s.startMonitor(ctx, op, to.address, limits.silence)
	defer monitor.close()
	sent := now()
	answer, err := s.roundTrip(monitor.ctx, op, to, limits.store)
	if err != nil {
		return nil, err
	}
	return readResponse(monitor, answer, sent)
}

// roundTrip sends one request and waits for the header of the response. The caller must close the body.
func (s *sender) roundTrip(ctx context.Context, op *operation, to target, storeTime time.Duration) (*http.Response, error) {
	var connection atomic.Pointer[net.Conn]
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		connection.Store(&info.Conn)
		if op.onConnection != nil {
			op.onConnection()
		}
	}}
	request, err := s.newRequest(httptrace.WithClientTrace(ctx, trace), op, to, storeTime)
	if err != nil {
		return nil, &lostRequest{reason: err}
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
		return nil, explained(ctx, err, used != nil)
	}
	return answer, nil
}

// newRequest returns the request of one attempt. Without a storeTime, the store uses its default.
func (s *sender) newRequest(ctx context.Context, op *operation, to target, storeTime time.Duration) (*http.Request, error) {
	query := op.query
	if storeTime > 0 {
		query = strings.TrimSuffix("timeout="+durationText(storeTime)+"&"+query, "&")
	}
	path := op.path
	if op.isForKey {
		path = "/v1/kv/" + escape(op.key, "/")
	}
	request, err := http.NewRequestWithContext(ctx, op.method, s.scheme+to.address+path, bytes.NewReader(op.body))
	if err != nil {
		return nil, err
	}
	request.URL.RawQuery = query
	request.Header.Set("User-Agent", "annulus-go")
	for name, value := range op.header {
		request.Header[name] = []string{value}
	}
	if op.id != "" {
		request.Header[idempotencyKey] = []string{op.id}
	}
	if to.cluster != "" {
		request.Header.Set("Annulus-Cluster", to.cluster)
	}
	if token := s.token(); token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	return request, nil
}

// readResponse reads and closes the body of a response.
func readResponse(monitor *monitor, answer *http.Response, sent time.Duration) (*response, error) {
	defer answer.Body.Close()
	body, err := io.ReadAll(io.TeeReader(io.LimitReader(answer.Body, maxResponse+1), monitor))
	if err != nil {
		return nil, explained(monitor.ctx, err, true)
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

// explained describes an error of the transport, and replaces those that do not name the reason.
func explained(ctx context.Context, err error, sent bool) *lostRequest {
	lost := &lostRequest{sent: sent, reason: err}
	var network net.Error
	switch cause := context.Cause(ctx); {
	case cause == errNoResponse || cause == errFrozen || cause == errUnready:
		lost.isSilent, lost.reason = true, cause
	case ctx.Err() == context.DeadlineExceeded || errors.As(err, &network) && network.Timeout():
		lost.isSilent, lost.reason = true, errNoResponse
	case errors.As(err, new(tls.RecordHeaderError)):
		lost.reason = errors.New("the port responded without TLS: the member has no certificate, or too many connections")
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		lost.reason = errors.New("the connection was closed before the response")
	}
	return lost
}
