package annulus

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// slowFlight is the time after which each waiter starts its own monitor. Until then, one timer serves all of them.
	slowFlight = 250 * time.Millisecond
	// maxLineBytes limits a line, and the body of an error. It fits the largest value of a combined get in any encoding.
	maxLineBytes = 8 * maxCombinedBytes
)

var (
	errMissingLine    = errors.New("the response to a batch has no result for this request")
	errUnreadableLine = errors.New("the response to a batch is invalid")
)

// flightBuffers have the items of a queue, and later the lines of its response.
var flightBuffers = sync.Pool{New: func() any { return new([maxLineBytes]byte) }}

// flight is one request with the items of several attempts. It ends when no attempt waits for it. The mutex of the combiner guards it.
type flight struct {
	combiner *combiner
	to       target
	// isRead separates reads from writes, because they would otherwise wait for a disk sync.
	isRead bool
	// began is the time of the first item, by the clock of awake.
	began  time.Duration
	ctx    context.Context
	cancel context.CancelFunc
	buffer *[maxLineBytes]byte
	// body ends with a comma while the queue is open.
	body []byte
	// waiters are in the order of the items.
	waiters []*waiter
	// waiting counts the waiters that have no result and have not left.
	waiting             int
	slowAfter           time.Duration
	timer               *time.Timer
	isOpen, isConnected bool
}

func newFlight(c *combiner, to target, isRead bool) *flight {
	f := &flight{combiner: c, to: to, isRead: isRead, began: awake(), slowAfter: slowFlight, isOpen: true}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.buffer, f.waiters = flightBuffers.Get().(*[maxLineBytes]byte), make([]*waiter, 0, 32)
	f.body = append(f.buffer[:0], batchStart...)
	return f
}

// add needs the mutex.
func (f *flight) add(w *waiter, op *operation, limits limits) {
	w.flight, w.start = f, len(f.body)
	f.body = appendItem(f.body, op, limits.store)
	w.end, f.body = len(f.body), append(f.body, ',')
	f.waiters, f.waiting, f.slowAfter = append(f.waiters, w), f.waiting+1, min(f.slowAfter, limits.silence)
}

// remove needs the mutex.
func (f *flight) remove(w *waiter) {
	w.hasLeft = true
	if f.waiting--; f.waiting == 0 && !f.isOpen {
		f.cancel()
	}
}

// run sends the queue, and gives each waiter its result.
func (f *flight) run(s *sender) {
	defer flightBuffers.Put(f.buffer)
	defer f.cancel()
	f.combiner.mutex.Lock()
	f.combiner.gather(f)
	isShared := f.waiting > 1
	f.combiner.mutex.Unlock()
	if !isShared {
		f.settleRest(response{}, nil)
		return
	}
	f.timer = time.AfterFunc(f.slowAfter, f.reportSlowness)
	defer f.timer.Stop()
	// The transport can still read the body after the response, so it gets a copy.
	f.body = slices.Concat(f.body[:len(f.body)-1], []byte(batchEnd))
	op := &operation{method: http.MethodPost, path: "/v1/batch", header: batchHeader, body: f.body, onConnection: f.dropUnwanted}
	head, err := s.roundTrip(f.ctx, op, f.to, 0)
	if err != nil {
		f.settleRest(response{}, err)
		return
	}
	defer head.Body.Close()
	switch status := head.StatusCode; {
	case status == http.StatusOK:
		err = f.readLines(s, head)
	case status == http.StatusTooManyRequests:
		// A batch needs memory in the member, which a small single request does not.
		f.settleRest(response{}, nil)
	case appliesToItems(status):
		// The status is enough if the body is incomplete.
		body, _ := io.ReadAll(io.LimitReader(head.Body, maxLineBytes))
		f.settleRest(response{status: status, header: head.Header, body: body}, nil)
	case status >= 300:
		f.combiner.noteRejection(f.to.address)
		f.settleRest(response{}, nil)
	default:
		err = errUnreadableLine
	}
	if err == errUnreadableLine {
		f.combiner.noteRejection(f.to.address)
	}
	if err != nil {
		f.settleRest(response{}, explained(f.ctx, err, true))
	}
}

// appliesToItems reports whether single requests would also have got this status of a whole batch.
func appliesToItems(status int) bool {
	return status >= 500 && status != http.StatusNotImplemented ||
		status == http.StatusUnauthorized || status == http.StatusMisdirectedRequest
}

// dropUnwanted removes the items of the waiters that have left before there was a connection, because their callers assume that nothing was
// sent. The length of the body is already fixed, so spaces fill the rest.
func (f *flight) dropUnwanted() {
	f.combiner.mutex.Lock()
	defer f.combiner.mutex.Unlock()
	if !f.isConnected && f.waiting < len(f.waiters) {
		f.waiters = slices.DeleteFunc(f.waiters, func(w *waiter) bool { return w.hasLeft })
		kept := f.body[:len(batchStart)]
		for _, w := range f.waiters {
			kept = append(append(kept, f.body[w.start:w.end]...), ',')
		}
		kept = append(bytes.TrimSuffix(kept, []byte(",")), batchEnd...)
		copy(f.body[len(kept):], bytes.Repeat([]byte(" "), len(f.body)-len(kept)))
	}
	f.isConnected = true
}

// reportSlowness wakes the waiters. If there are none, it ends the request.
func (f *flight) reportSlowness() {
	f.combiner.mutex.Lock()
	defer f.combiner.mutex.Unlock()
	if f.waiting == 0 {
		f.cancel()
	}
	for _, w := range f.waiters {
		if !w.hasResult {
			w.wake()
		}
	}
}

// readLines delivers the lines as they arrive. It fails unless each item has one.
func (f *flight) readLines(s *sender, head *http.Response) error {
	scanner := bufio.NewScanner(head.Body)
	scanner.Buffer(f.buffer[:], maxLineBytes)
	scanner.Split(splitAfterLastLine)
	settled := make([]*waiter, 0, len(f.waiters))
	for scanner.Scan() {
		s.learn(f.to.address, "", &response{status: head.StatusCode, header: head.Header})
		s.probeAfter(f.to.address, nil)
		first := len(settled)
		for rest := scanner.Bytes(); len(rest) > 0; {
			var text []byte
			text, rest, _ = bytes.Cut(rest, []byte("\n"))
			line, isValid := parseLine(text, f.isRead)
			if !isValid || line.Index >= len(f.waiters) || f.waiters[line.Index].isSettled {
				f.deliver(settled[first:])
				return errUnreadableLine
			}
			if line.IsOmitted {
				f.combiner.singleGets.Store(getsAfterLargeValue)
			}
			w := f.waiters[line.Index]
			w.answer, w.isSettled, settled = line.response(head.Header), true, append(settled, w)
		}
		f.deliver(settled[first:])
	}
	switch {
	case len(settled) == len(f.waiters):
		return nil
	case scanner.Err() != nil:
		return scanner.Err()
	}
	return errMissingLine
}

// splitAfterLastLine returns all complete lines as one token.
func splitAfterLastLine(data []byte, _ bool) (int, []byte, error) {
	if end := bytes.LastIndexByte(data, '\n') + 1; end > 0 {
		return end, data[:end], nil
	}
	return 0, nil, nil
}

// settleRest gives the same result to all waiters that have none.
func (f *flight) settleRest(answer response, err error) {
	var settled []*waiter
	for _, w := range f.waiters {
		if !w.isSettled {
			w.answer, w.err, w.isSettled, settled = answer, err, true, append(settled, w)
		}
	}
	f.deliver(settled)
}

// deliver wakes waiters whose results are written.
func (f *flight) deliver(settled []*waiter) {
	f.combiner.mutex.Lock()
	for _, w := range settled {
		if !w.hasLeft {
			w.hasResult = true
			f.waiting--
			f.combiner.runnable++
		}
	}
	if f.waiting == 0 && f.timer != nil {
		// The end of the body follows the last line, and lets the transport reuse the connection.
		f.timer.Reset(connectTimeout)
	}
	f.combiner.mutex.Unlock()
	for _, w := range settled {
		w.wake()
	}
}
