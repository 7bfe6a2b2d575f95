package annulus

import (
	"context"
	"net/http"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Concurrent attempts for single keys go to one member as one `POST /v1/batch`. This happens below the retry loop, so each operation keeps its
// own route, deadline and retries.
//
//	attempt ─▶ no other one is running ───────────────────────────────────────▶ single request
//	   └─▶ queue ─▶ the runnable goroutines run ─┬─▶ still the only one ──────▶ single request
//	                                             └─▶ batch ─▶ one line ─▶ the response to a single request
//
// No attempt waits for a timer, or for the response to another one, before it is sent. Each batch has its own goroutine and context, so a
// cancelled caller affects no other one. A write is sent again as a single request only if the member has not processed its item.

const (
	// maxBatchItems is the limit of the store.
	maxBatchItems = 256
	// maxCombinedBytes limits the key and the value of an item. A larger one travels alone, so that it delays no other call.
	maxCombinedBytes = 16 << 10
	// fullBatchBytes is the size at which a batch gets no further items.
	fullBatchBytes = 256 << 10
	// getsAfterLargeValue is the number of attempts during which gets travel alone, after one has found a large value.
	getsAfterLargeValue = 256
	// singleRequestTime is how long an address gets single requests after it has rejected a batch.
	singleRequestTime = time.Minute
	// maxYields and maxResumptions limit how often a queue yields, and for how many callers.
	maxYields      = 4
	maxResumptions = 4 * maxBatchItems
)

// combiner has the queues of a client.
type combiner struct {
	// running is the number of attempts for single keys that have not ended.
	running atomic.Int32
	// singleGets is the number of small responses that are needed before gets are combined again. A get of a large value would be sent twice.
	singleGets atomic.Int32

	// mutex also guards the flights and their waiters.
	mutex  sync.Mutex
	queues []*flight
	// rejected has the time at which an address has rejected a batch.
	rejected map[string]time.Time
	// runnable counts the waiters that have their result but have not run since. Their callers often add another item at once. It also
	// counts the items of a batch that have started but have not run.
	runnable int
	// resumptions counts the waiters that have taken their result.
	resumptions uint
	// progress wakes the queues that yield to runnable waiters.
	progress sync.Cond
}

// waiter is an attempt with an item in a flight.
type waiter struct {
	flight *flight
	// signal reports that the waiter has its result, or that the flight is slow.
	signal chan struct{}
	// start and end are the position of the item in the body.
	start, end         int
	hasResult, hasLeft bool
	// The goroutine of the flight writes the result before it sets hasResult. Without a status or an error, the attempt needs a single request.
	answer response
	err    error
	// isSettled is whether that goroutine has written the result.
	isSettled bool
}

func newCombiner() *combiner {
	c := &combiner{rejected: make(map[string]time.Time)}
	c.progress.L = &c.mutex
	return c
}

// sendCombined is like send, but shares a request with concurrent attempts if it can.
func (s *sender) sendCombined(ctx *callContext, op *operation, to target, limits limits) (answer *response, err error) {
	if !to.hasBatches || !op.isForKey {
		return s.send(ctx, op, to, limits)
	}
	c, isRead := s.combiner, op.method == http.MethodGet
	defer c.running.Add(-1)
	if c.running.Add(1) > 1 && fitsBatch(op) && !(isRead && c.singleGets.Load() > 0) {
		if w := s.enqueue(op, to, limits); w != nil {
			answer, err = s.await(ctx, op, w, limits.silence)
		}
	}
	if answer == nil && err == nil {
		answer, err = s.send(ctx, op, to, limits)
	}
	if err == nil && (answer.status < 300 || answer.status == http.StatusNotFound) {
		if len(answer.body) > maxCombinedBytes {
			c.singleGets.Store(getsAfterLargeValue)
		} else if c.singleGets.Load() > 0 {
			c.singleGets.Add(-1)
		}
	}
	return answer, err
}

// enqueue adds an item to its queue. It returns nil if the address gets no batches.
func (s *sender) enqueue(op *operation, to target, limits limits) *waiter {
	c, isRead := s.combiner, op.method == http.MethodGet
	w := &waiter{signal: make(chan struct{}, 1)}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if at, found := c.rejected[to.address]; found && time.Since(at) < singleRequestTime {
		return nil
	}
	index := slices.IndexFunc(c.queues, func(f *flight) bool { return f.isRead == isRead && f.to == to })
	if index < 0 {
		index, c.queues = len(c.queues), append(c.queues, newFlight(c, to, isRead))
		go c.queues[index].run(s)
	}
	f := c.queues[index]
	f.add(w, op, limits)
	if len(f.waiters) == maxBatchItems || len(f.body) >= fullBatchBytes {
		c.closeQueue(f)
		c.progress.Broadcast()
	}
	return w
}

// gather lets the runnable goroutines add their items, and then closes the queue. It needs the mutex.
func (c *combiner) gather(f *flight) {
	first := c.resumptions
	for range maxYields {
		count := len(f.waiters)
		// Gosched alone returns at once if another thread has these goroutines.
		for f.isOpen && c.runnable > 0 && c.resumptions-first < maxResumptions {
			c.progress.Wait()
		}
		if !f.isOpen {
			return
		}
		c.mutex.Unlock()
		runtime.Gosched()
		c.mutex.Lock()
		if len(f.waiters) == count && c.runnable == 0 {
			break
		}
	}
	c.closeQueue(f)
}

// closeQueue needs the mutex.
func (c *combiner) closeQueue(f *flight) {
	f.isOpen = false
	c.queues = slices.DeleteFunc(c.queues, func(other *flight) bool { return other == f })
}

// await returns the result of an item. It returns neither a response nor an error if the attempt needs a single request.
func (s *sender) await(ctx *callContext, op *operation, w *waiter, silence time.Duration) (*response, error) {
	c, watched := s.combiner, ctx.caller
	for {
		hasEnded := false
		if done := watched.Done(); done == nil {
			<-w.signal
		} else {
			select {
			case <-w.signal:
			case <-done:
				hasEnded = true
			}
		}
		switch hasResult, isSent := c.resume(w, hasEnded); {
		case hasResult && w.answer.status == 0:
			return nil, w.err
		case hasResult:
			return &w.answer, nil
		case hasEnded:
			return nil, explained(watched, context.Cause(watched), isSent)
		}
		// The flight reports only once that it is slow.
		monitor := s.resumeMonitor(ctx, op, w.flight.to.address, silence, w.flight.began)
		defer monitor.close()
		watched = monitor.ctx
	}
}

// resume reports whether a waiter has its result. Otherwise, if it must leave, resume reports whether the store may receive its item.
func (c *combiner) resume(w *waiter, mustLeave bool) (hasResult, isSent bool) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if w.hasResult {
		c.noteResumption()
	} else if mustLeave {
		w.flight.remove(w)
	}
	return w.hasResult, w.flight.isConnected
}

// noteResumption needs the mutex.
func (c *combiner) noteResumption() {
	c.runnable--
	if c.resumptions++; c.runnable == 0 || c.resumptions%maxBatchItems == 0 {
		c.progress.Broadcast()
	}
}

// expect keeps the queues open for this number of goroutines. Each must call arrive as soon as it runs.
func (c *combiner) expect(count int) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.running.Add(int32(count))
	c.runnable += count
}

func (c *combiner) arrive() {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.running.Add(-1)
	c.noteResumption()
}

// noteRejection makes an address get single requests for a while.
func (c *combiner) noteRejection(address string) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.rejected[address] = time.Now()
}

// wasRejected reports whether some address has recently rejected a batch.
func (c *combiner) wasRejected() bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for address, at := range c.rejected {
		if time.Since(at) >= singleRequestTime {
			delete(c.rejected, address)
		}
	}
	return len(c.rejected) > 0
}

func (w *waiter) wake() {
	select {
	case w.signal <- struct{}{}:
	default:
	}
}
