package annulus

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func puts(count int) (items []BatchItem) {
	for number := range count {
		items = append(items, BatchPut(fmt.Sprint(number), []byte("value")))
	}
	return items
}

func checkVersions(t *testing.T, results []BatchResult, want uint64) {
	t.Helper()
	for _, result := range results {
		if result.Version != want || result.Err != nil {
			t.Fatalf("%s: version %d, %v", result.Key, result.Version, result.Err)
		}
	}
}

func checkErrors(t *testing.T, results []BatchResult, want error) {
	t.Helper()
	for _, result := range results {
		if !errors.Is(result.Err, want) {
			t.Fatalf("%s: %v", result.Key, result.Err)
		}
	}
}

func TestABatchReturnsItsResultsInOrder(t *testing.T) {
	member, client := batchingStore(t, servesLines(successLine, nil))
	member.handle("/v1/kv", func(w http.ResponseWriter, r *http.Request) {
		answers(http.StatusOK, strings.TrimPrefix(r.URL.Path, "/v1/kv/"), "ETag", `"8"`)(w, r)
	})
	var items []BatchItem
	for number := range 5000 {
		items = append(items, BatchGet(fmt.Sprint(number)))
	}
	results := client.Batch(limited(t), append(items, BatchItem{}, BatchGet(""), BatchPut("a", nil, TTL(-1))))
	for number, result := range results[:len(items)] {
		if key := fmt.Sprint(number); result.Key != key || string(result.Value) != key || result.Err != nil {
			t.Fatalf("result %d is %+v", number, result)
		}
	}
	checkErrors(t, results[len(items):], ErrInvalidRequest)
	if requests := member.count("/v1/"); requests > len(items)/2 {
		t.Errorf("%d requests", requests)
	}
}

func TestItemsOfOnePartitionStartTogetherAndInOrder(t *testing.T) {
	items := puts(groupedItems + 1000)
	for _, partitions := range []int{0, 1, 128} {
		order, next, changes, previous := newItemOrder(items, partitions), make(map[int]int), 0, 0
		for range items {
			order.adapt(maxRunning)
			index := order.take()
			partition := partitionOf(items[index].key, max(partitions, 1))
			if index < next[partition] {
				t.Fatalf("%d partitions: item %d is late or repeated", partitions, index)
			}
			if partition != previous {
				changes++
			}
			next[partition], previous = index+1, partition
		}
		if changes > 2*len(items)/entryItems {
			t.Errorf("%d partitions: the partition changes %d times", partitions, changes)
		}
	}
}

func TestItemsKeepTheCallersOrderWhileFewOfThemRun(t *testing.T) {
	order := newItemOrder(puts(10_000), 128)
	for _, running := range []int{minRunning, minRunningToGroup, minRunningToGroup - 1} {
		order.take()
		if order.adapt(running); slices.IsSorted(order.waiting) != (running < minRunningToGroup) {
			t.Errorf("wrong order with %d running items", running)
		}
	}
}

func TestABatchSendsSingleRequestsToAnOlderStore(t *testing.T) {
	member := newMember(t)
	checkVersions(t, routedClient(t, member).Batch(limited(t), puts(200)), 7)
	if batches, singles := member.count("/v1/batch"), member.count("/v1/kv"); batches != 0 || singles != 200 {
		t.Errorf("%d batches and %d single requests", batches, singles)
	}
}

func TestABatchGivesUpIfTheStoreIsUnavailable(t *testing.T) {
	t.Parallel()
	client := clientOf(t, 500*time.Millisecond, newEndpoint(t, silent))
	var items []BatchItem
	for range 10_000 {
		items = append(items, BatchGet("key"))
	}
	results := client.Batch(limited(t), items)
	checkErrors(t, results, ErrUnavailable)
	if err := results[4*minRunning].Err; !strings.Contains(err.Error(), "not sent") {
		t.Error(err)
	}
}

func TestBlockedItemsDoNotHoldBackTheRestOfABatch(t *testing.T) {
	t.Parallel()
	member, client := batchingStore(t, servesLines(withoutKey("blocked"), silent))
	member.handle("/v1/kv/blocked", silent)
	member.handle("/v1/kv/free", answers(http.StatusCreated, "", "ETag", `"8"`))
	items := append(slices.Repeat([]BatchItem{BatchPut("blocked", nil)}, minRunning), BatchPut("free", nil))
	checkVersions(t, client.WithTimeout(3*minStall).Batch(limited(t), items)[minRunning:], 8)
}

func TestABatchEndsWithItsContextOrItsClient(t *testing.T) {
	t.Parallel()
	for _, closes := range []bool{false, true} {
		fake := newEndpoint(t, silent)
		client := clientOf(t, time.Hour, fake).WithoutDiscovery()
		ctx, cancel := context.WithCancel(limited(t))
		results := make(chan []BatchResult)
		go func() { results <- client.Batch(ctx, puts(1000)) }()
		eventually(t, "the first items are sent", func() bool { return len(fake.all()) == minRunning })
		if closes {
			client.Close()
		} else {
			cancel()
		}
		ended := <-results
		cancel()
		checkErrors(t, ended[:minRunning], ErrOutcomeUnknown)
		checkErrors(t, ended, context.Canceled)
		if err := ended[minRunning].Err; errors.Is(err, ErrOutcomeUnknown) || len(fake.all()) != minRunning {
			t.Errorf("%d requests, %v", len(fake.all()), err)
		}
	}
}

func TestBothParsersOfLinesAgree(t *testing.T) {
	for _, text := range []string{
		`{"index":3,"status":200,"version":4,"value":""}`,
		`{"index":3,"status":200,"version":4,"ttl_ms":0,"value":"a\"b\\\n\tü"}`,
		`{"index":3,"status":200,"version":18446744073709551615,"value":"\u00fc"}`,
		`{"index":3,"status":200,"version":4,"value_base64":"AP8="}`,
		`{"index":3,"status":200,"version":4,"value":"a","leader":"b"}`,
		`{"index":3,"status":200,"version":4,"value_base64":"AP8=","leader":"b"}`,
		`{"index":3,"status":503,"retry_after_ms":100,"problem":{"type":"no-leader"}}`,
	} {
		fast, isValid := parseLine([]byte(text), true)
		general, _ := parseLine([]byte(" "+text), true)
		if !isValid || !reflect.DeepEqual(fast.response(nil), general.response(nil)) {
			t.Errorf("%s: %+v instead of %+v", text, fast, general)
		}
	}
	for _, text := range []string{
		``, `{"status":200,"value":""}`, `{"index":0}`, `{"index":0,"status":200}`, `{"index":0,"status":200,"value":"\"}`,
	} {
		if _, isValid := parseLine([]byte(text), true); isValid {
			t.Errorf("%s is valid", text)
		}
	}
}
