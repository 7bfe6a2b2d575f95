//go:build linux

package annulus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// Members are killed and frozen for faultTime. On a slow machine, that continues until each loop has done enough work.
const (
	faultTime        = 25 * time.Second
	longestFaultTime = 4 * faultTime
)

func TestResultsAreExactWhileMembersFail(t *testing.T) {
	store, setup := startStore(t)
	counter, ledger, listing := &sharedCounter{}, &ledger{}, &stableListing{}
	listing.prepare(setup, t, store.client(t))
	ctx, cancel := context.WithTimeout(t.Context(), longestFaultTime+20*time.Second)
	defer cancel()
	faults, endFaults := context.WithTimeout(ctx, longestFaultTime)
	defer endFaults()
	isEnough := func() bool { return counter.count() >= 20 && ledger.count() >= 10 && listing.count.Load() >= 3 }
	var loops sync.WaitGroup
	loops.Go(func() {
		pause := faultTime
		for sleep(faults, pause) == nil && !isEnough() {
			pause = time.Second
		}
		endFaults()
	})
	run := func(loop func(client *Client)) {
		loops.Go(func() {
			loop(store.client(t))
		})
	}
	for worker := range 4 {
		run(func(client *Client) { counter.add(ctx, faults, t, client, worker) })
	}
	for range 3 {
		run(func(client *Client) { ledger.write(ctx, faults, t, client) })
	}
	run(func(client *Client) { listing.read(ctx, faults, t, client) })
	run(func(client *Client) { listing.change(faults, t, client) })
	store.disturb(faults, t)
	loops.Wait()
	counter.check(ctx, t, store.client(t))
	ledger.check(ctx, t, store.client(t))
	t.Logf("%d increments, %d writes by %d holders of the lock, %d listings", counter.count(), ledger.count(), len(ledger.terms), listing.count.Load())
	if !isEnough() {
		t.Error("the loops were stopped by the faults")
	}
}

func TestAFrozenStoreEndsALockInTime(t *testing.T) {
	store, ctx := startStore(t)
	client := store.client(t)
	lock := must(client.Lock(ctx, "frozen", TTL(2*time.Second)))(t)
	for member := range store.endpoints {
		if err := store.signal(member, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
	}
	frozen := now()
	if reason := ended(t, lock); !errors.Is(reason, ErrLockLost) {
		t.Errorf("the reason is %v", reason)
	}
	if lasted := now() - frozen; lasted < time.Second || lock.ends > frozen+2*time.Second {
		t.Errorf("the lock was lost after %v", lasted)
	}
	for member := range store.endpoints {
		if err := store.signal(member, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
	}
	next := must(client.Lock(ctx, "frozen", Wait(Forever)))(t)
	if _, err := client.WithFence(lock.Fence()).Put(ctx, "key", nil); next.Token() <= lock.Token() || !errors.Is(err, ErrLockLost) {
		t.Errorf("a write of the first holder: %v", err)
	}
	if err := next.Release(); err != nil {
		t.Error(err)
	}
}

func TestOneEndpointIsEnough(t *testing.T) {
	store, ctx := startStore(t, "--tls")
	client := must(NewWithCredentials(store.credentials, store.endpoints[0]))(t).WithTimeout(time.Minute)
	defer client.Close()
	lock := must(client.Lock(ctx, "job"))(t)
	awaitDiscovery(t, client)
	if err := store.signal(0, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	for i := range 20 {
		must(lock.Put(ctx, strconv.Itoa(i), nil))(t)
	}
	if err := lock.Release(); err != nil {
		t.Error(err)
	}
}

// isPassing reports whether an operation can be run again. Any other error fails the test.
func isPassing(t *testing.T, err error) bool {
	if errors.Is(err, ErrUnavailable) || errors.Is(err, ErrOutcomeUnknown) {
		return true
	}
	t.Error(err)
	return false
}

// sharedCounter is a key that several clients increment, each together with a key of its own.
type sharedCounter struct {
	mutex sync.Mutex
	sums  []int64
	// lost is the number of increments whose sum the store has not kept.
	lost int
}

func (c *sharedCounter) add(ctx, faults context.Context, t *testing.T, client *Client, worker int) {
	for faults.Err() == nil {
		transaction := client.Transaction().Increment("counter/all", 1).Increment(fmt.Sprintf("counter/%d", worker), 1)
		done, err := transaction.Run(ctx)
		for err != nil {
			if ctx.Err() != nil || !isPassing(t, err) {
				t.Errorf("an increment has no outcome: %v", err)
				return
			}
			done, err = transaction.Run(ctx)
		}
		results, err := done.Results()
		c.mutex.Lock()
		if err != nil {
			c.lost++
		} else {
			c.sums = append(c.sums, results[0].Number)
		}
		c.mutex.Unlock()
	}
}

// count returns the number of increments whose sum is known.
func (c *sharedCounter) count() int {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return len(c.sums)
}

// check compares the counter with the increments. Each of them must have had another sum.
func (c *sharedCounter) check(ctx context.Context, t *testing.T, client *Client) {
	read := client.Transaction().Get("counter/all")
	for worker := range 4 {
		read.Get(fmt.Sprintf("counter/%d", worker))
	}
	results := must(must(read.Run(ctx))(t).Results())(t)
	var numbers []int
	for _, result := range results {
		numbers = append(numbers, must(strconv.Atoi(string(result.Value)))(t))
	}
	all, parts := numbers[0], numbers[1]+numbers[2]+numbers[3]+numbers[4]
	if all != len(c.sums)+c.lost || parts != all {
		t.Errorf("%d increments were done; the counter is %d and its parts are %d", len(c.sums)+c.lost, all, parts)
	}
	slices.Sort(c.sums)
	if distinct := len(slices.Compact(slices.Clone(c.sums))); distinct != len(c.sums) {
		t.Errorf("%d increments have %d sums", len(c.sums), distinct)
	}
}

// ledger is a number that the holder of a lock reads and writes without a condition.
type ledger struct {
	mutex sync.Mutex
	terms []term
	// entries are the numbers whose write was confirmed.
	entries []int
}

// term is the time for which a client has counted on a lock, by the clock of now.
type term struct {
	token       uint64
	start, ends time.Duration
}

func (l *ledger) write(ctx, faults context.Context, t *testing.T, client *Client) {
	for faults.Err() == nil {
		lock, err := client.Lock(ctx, "ledger", TTL(2*time.Second), Wait(Forever))
		if err != nil {
			if ctx.Err() != nil || !isPassing(t, err) {
				t.Errorf("no lock: %v", err)
				return
			}
			continue
		}
		held := term{token: lock.Token(), start: now()}
		for range 20 {
			number, err := next(ctx, lock, client)
			if err != nil {
				if !errors.Is(err, ErrLockLost) && !isPassing(t, err) {
					return
				}
				break
			}
			l.mutex.Lock()
			l.entries = append(l.entries, number)
			l.mutex.Unlock()
		}
		lock.mutex.Lock()
		held.ends = min(lock.ends, now())
		lock.mutex.Unlock()
		if err := lock.Release(); err != nil && !errors.Is(err, ErrLockLost) {
			isPassing(t, err)
		}
		l.mutex.Lock()
		l.terms = append(l.terms, held)
		l.mutex.Unlock()
	}
}

// count returns the number of confirmed writes.
func (l *ledger) count() int {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return len(l.entries)
}

// next writes the next number and returns it.
func next(ctx context.Context, lock *Lock, client *Client) (int, error) {
	number := 0
	item, err := client.Get(ctx, "ledger")
	if err == nil {
		number, err = strconv.Atoi(string(item.Value))
	} else if errors.Is(err, ErrKeyNotFound) {
		err = nil
	}
	if err != nil {
		return 0, err
	}
	_, err = lock.Put(ctx, "ledger", []byte(strconv.Itoa(number+1)))
	return number + 1, err
}

// check makes sure that no number was written twice, and that no two clients have counted on the lock at the same time.
func (l *ledger) check(ctx context.Context, t *testing.T, client *Client) {
	slices.Sort(l.entries)
	if distinct := len(slices.Compact(slices.Clone(l.entries))); distinct != len(l.entries) {
		t.Errorf("%d writes under the lock have %d numbers", len(l.entries), distinct)
	}
	last := must(strconv.Atoi(string(must(client.Get(ctx, "ledger"))(t).Value)))(t)
	if len(l.entries) > 0 && last < l.entries[len(l.entries)-1] {
		t.Errorf("the last number is %d, but %d was written", last, l.entries[len(l.entries)-1])
	}
	slices.SortFunc(l.terms, func(a, b term) int { return cmp.Compare(a.token, b.token) })
	for i := 1; i < len(l.terms); i++ {
		if before, after := l.terms[i-1], l.terms[i]; before.token == after.token || before.ends > after.start {
			t.Errorf("the lock was held twice: %+v and %+v", before, after)
		}
	}
}

// stableListing is a prefix with keys that stay, between keys that come and go.
type stableListing struct{ count atomic.Int64 }

const stableKeys = 1500

func (l *stableListing) prepare(ctx context.Context, t *testing.T, client *Client) {
	for first := 0; first < stableKeys; first += 100 {
		batch := client.Transaction()
		for i := first; i < first+100; i++ {
			batch.Put(fmt.Sprintf("list/%04d", i), []byte(strconv.Itoa(i)))
		}
		must(batch.Run(ctx))(t)
	}
}

// read lists the prefix until the faults end. Each listing must have each key that stays once.
func (l *stableListing) read(ctx, faults context.Context, t *testing.T, client *Client) {
	for faults.Err() == nil {
		expected, complete := 0, true
		for item, err := range client.Scan(ctx, "list/") {
			if err != nil {
				isPassing(t, err)
				complete = false
				break
			}
			if len(item.Key) > len("list/0000") {
				continue
			}
			if item.Key != fmt.Sprintf("list/%04d", expected) || string(item.Value) != strconv.Itoa(expected) {
				t.Errorf("%s=%s instead of %d", item.Key, item.Value, expected)
				return
			}
			expected++
		}
		if complete && expected != stableKeys {
			t.Errorf("a listing has %d keys", expected)
		}
		if complete {
			l.count.Add(1)
		}
	}
}

// change adds and deletes other keys.
func (l *stableListing) change(faults context.Context, t *testing.T, client *Client) {
	for i := 0; faults.Err() == nil; i++ {
		key := fmt.Sprintf("list/%04d/%d", i*37%stableKeys, i)
		_, err := client.Put(faults, key, nil)
		if err == nil && i%2 == 0 {
			_, err = client.DeletePrefix(faults, key)
		}
		if err != nil && faults.Err() == nil {
			isPassing(t, err)
		}
	}
}
