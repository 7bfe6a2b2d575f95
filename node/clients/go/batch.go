package annulus

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// minRunning is the number of running items at the start of a batch, and with a store that has no batches.
	minRunning = 32
	maxRunning = 8 * maxBatchItems
	// maxRunningBytes limits the keys and values of the running items, if there are more than minRunning.
	maxRunningBytes = 1 << 20
	// slowItem is the duration from which an item lowers the number of running ones. They would otherwise time out in a queue.
	slowItem = 500 * time.Millisecond
	// minWave is the number of items that start together. If each result started one item, single requests would only cause further ones.
	minWave = minRunning / 2
	// minStall is longer than the pause after the status 429.
	minStall = 2 * time.Second
)

// BatchItem is a get, a put or a delete for [Client.Batch]. Create it with [BatchGet], [BatchPut] or [BatchDelete].
type BatchItem struct {
	verb, key     string
	value         []byte
	putOptions    []PutOption
	deleteOptions []DeleteOption
}

// BatchGet reads a key, like [Client.Get].
func BatchGet(key string) BatchItem { return BatchItem{verb: "get", key: key} }

// BatchPut writes a value, like [Client.Put]. The value must not change until the batch has returned.
func BatchPut(key string, value []byte, options ...PutOption) BatchItem {
	return BatchItem{verb: "put", key: key, value: value, putOptions: options}
}

// BatchDelete deletes a key, like [Client.Delete].
func BatchDelete(key string, options ...DeleteOption) BatchItem {
	return BatchItem{verb: "delete", key: key, deleteOptions: options}
}

// BatchResult is the result of one [BatchItem].
type BatchResult struct {
	// Item always has the key. After a put, it also has the new version. After a get, it has all fields.
	Item
	// Deleted is whether a deleted key existed.
	Deleted bool
	// Err is the error that the single call would return, such as [ErrKeyNotFound] for a get.
	Err error
}

// Batch runs any number of independent gets, puts and deletes, and returns their results in the same order. The items share requests if the
// store supports that. A batch is not atomic, and its items run in any order. For an atomic change, use [Client.Transaction].
//
// Each item has its own retries and its own timeout. If all items have failed for the duration of the timeout because the store is
// unavailable, the remaining ones are not sent, and fail with [ErrUnavailable].
func (w *writes) Batch(ctx context.Context, items []BatchItem) []BatchResult {
	run := &batchRun{store: w, ctx: ctx, items: items, results: make([]BatchResult, len(items))}
	run.session = w.sender.session.enter()
	if len(items) > minRunning {
		w.sender.awaitMembers(ctx)
	}
	run.order = newItemOrder(items, w.sender.servers.partitions())
	run.window, run.responded, run.started = minRunning, awake(), make(chan int, min(len(items), maxRunning))
	run.mutex.Lock()
	run.stall = time.AfterFunc(run.stallTime(), run.checkStall)
	run.startItems()
	run.mutex.Unlock()
	run.workers.Wait()
	for _, index := range run.order.waiting {
		run.results[index] = BatchResult{Key: items[index].key, Err: run.unsent(&items[index])}
	}
	return run.results
}

// batchRun is one call of [Client.Batch]. Each running item has a goroutine, which then waits for another one.
type batchRun struct {
	store        *writes
	ctx, session context.Context
	items        []BatchItem
	results      []BatchResult
	workers      sync.WaitGroup
	// started has the indexes of the items that wait for a goroutine. It is closed after the last result.
	started chan int

	mutex                 sync.Mutex
	order                 itemOrder
	running, runningBytes int
	workerCount           int
	stall                 *time.Timer
	// window is the current limit on the running items. It follows the speed of the store.
	window int
	// responded is the last time at which an item has ended with a definite result, by the clock of awake.
	responded     time.Duration
	isUnavailable bool
}

// hasRoom reports whether the limits allow this number of further items. It needs the mutex.
func (r *batchRun) hasRoom(count int) bool {
	fits := r.running+count <= minRunning || r.running+count <= r.window && r.runningBytes < maxRunningBytes
	return fits && len(r.order.waiting) > 0 && !r.isUnavailable && r.session.Err() == nil
}

// startItems starts as many items as the limits allow, or ends the run. It needs the mutex.
func (r *batchRun) startItems() {
	r.order.adapt(r.running)
	waiting := r.order.waiting
	for count := min(minWave, len(waiting)); r.hasRoom(count); count = 1 {
		r.running, r.runningBytes = r.running+1, r.runningBytes+r.items[r.order.take()].bytes()
	}
	taken := waiting[:len(waiting)-len(r.order.waiting)]
	if len(taken) > 0 {
		r.store.sender.combiner.expect(len(taken))
	}
	for _, index := range taken {
		r.started <- index
	}
	for ; r.workerCount < r.running; r.workerCount++ {
		r.workers.Add(1)
		go r.work()
	}
	if r.running == 0 {
		r.stall.Stop()
		close(r.started)
	}
}

func (r *batchRun) work() {
	defer r.workers.Done()
	for index := range r.started {
		began := awake()
		r.store.sender.combiner.arrive()
		r.items[index].run(r.ctx, r.store, &r.results[index])
		limit := r.store.sender.runningLimit()
		r.mutex.Lock()
		r.finish(index, began, limit)
		r.startItems()
		r.mutex.Unlock()
	}
}

// stallTime returns the time without results after which further items start. The running ones may all be in an unavailable partition.
func (r *batchRun) stallTime() time.Duration {
	return max(r.store.sender.timeout/8, minStall)
}

func (r *batchRun) checkStall() {
	limit := r.store.sender.runningLimit()
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.running == 0 {
		return
	}
	if awake()-r.responded >= r.stallTime() {
		r.window = min(max(r.window, maxBatchItems), limit)
		r.startItems()
	}
	r.stall.Reset(r.stallTime())
}

// finish adapts the limits to the result of an item. It needs the mutex.
func (r *batchRun) finish(index int, began time.Duration, limit int) {
	result, ended := &r.results[index], awake()
	r.running, r.runningBytes = r.running-1, r.runningBytes-r.items[index].bytes()
	hasFailed := errors.Is(result.Err, ErrUnavailable) || errors.Is(result.Err, ErrOutcomeUnknown)
	if !hasFailed {
		r.responded = max(r.responded, ended)
	}
	r.isUnavailable = hasFailed && ended-r.responded >= r.store.sender.timeout
	change := 1
	if hasFailed || ended-began >= slowItem || len(result.Value) > maxCombinedBytes {
		change = -2
	}
	r.window = min(max(r.window+change, minRunning), limit)
}

// unsent returns the error of an item that has not started.
func (r *batchRun) unsent(item *BatchItem) error {
	title := keyTitle(item.verb, item.key)
	switch {
	case r.session.Err() != nil:
		return &Error{Operation: title, Kind: context.Canceled, Detail: errClientClosed.Error(), causes: []error{errClientClosed}}
	case r.ctx.Err() != nil:
		return interruption(r.ctx, title)
	}
	return &Error{Operation: title, Kind: ErrUnavailable, Detail: "not sent, because the earlier items of the batch have found no available store"}
}

// runningLimit returns the number of items that one batch may run at once.
func (s *sender) runningLimit() int {
	s.servers.mutex.Lock()
	ring := s.servers.ring
	s.servers.mutex.Unlock()
	switch {
	case ring == nil || !ring.hasBatches || s.combiner.wasRejected() || s.combiner.singleGets.Load() > 0:
		return minRunning
	case ring.isRelayed:
		// A sidecar counts each item toward its limit on requests.
		return maxBatchItems
	}
	return maxRunning
}

// bytes returns the size that the item counts for. A value that needs its own request reaches the limit alone.
func (i *BatchItem) bytes() int {
	if len(i.value) > maxCombinedBytes {
		return maxRunningBytes
	}
	return len(i.key) + len(i.value)
}

func (i *BatchItem) run(ctx context.Context, store *writes, result *BatchResult) {
	result.Key = i.key
	switch i.verb {
	case "get":
		var item *Item
		if item, result.Err = store.sender.get(ctx, i.key, ""); result.Err == nil {
			result.Item = *item
		}
	case "put":
		result.Version, result.Err = store.Put(ctx, i.key, i.value, i.putOptions...)
	case "delete":
		result.Deleted, result.Err = store.Delete(ctx, i.key, i.deleteOptions...)
	default:
		result.Err = invalid("batch", "the item is empty; create it with BatchGet, BatchPut or BatchDelete")
	}
}
