package annulus

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"sync"
	"testing"
	"time"
)

func TestASingleCallerSendsSingleRequests(t *testing.T) {
	member, client := batchingStore(t, servesLines(successLine, nil))
	for range 3 {
		putting(t, client, "key", 7)()
	}
	if count := member.count("/v1/batch"); count != 0 {
		t.Errorf("%d batches", count)
	}
}

func TestReadsAndWritesShareSeparateBatches(t *testing.T) {
	member, client := batchingStore(t, servesLines(successLine, nil))
	ctx := limited(t)
	getting := func(key string) func() {
		return func() {
			if item, err := client.Get(ctx, key); err != nil || string(item.Value) != key || item.Version != 8 {
				t.Errorf("%+v, %v", item, err)
			}
		}
	}
	together(t, client, getting("a"), getting("b"), putting(t, client, "c", 8), putting(t, client, "d", 8))
	if batches, singles := member.count("/v1/batch"), member.count("/v1/kv"); batches != 2 || singles != 0 {
		t.Errorf("%d batches and %d single requests", batches, singles)
	}
}

func TestAnItemHasAllOptionsOfItsCall(t *testing.T) {
	var items sync.Map
	_, client := batchingStore(t, servesLines(func(index int, item fakeItem) string {
		items.Store(fmt.Sprint(item.field("key")), item["put"])
		return successLine(index, item)
	}, nil))
	together(t, client,
		putting(t, client.WithFence("lock=3"), "a", 8, TTL(time.Second), IfVersion(5)), putting(t, client, "\xff", 8, KeepTTL(), IfAbsent()))
	for key, want := range map[string]map[string]any{
		"a":     {"key": "a", "value": "value", "ttl_ms": 1000.0, "if_version": 5.0, "fence": "lock=3", "timeout_ms": 14500.0},
		"<nil>": {"key_base64": "/w==", "value": "value", "ttl": "keep", "if_exists": false, "timeout_ms": 14500.0},
	} {
		item, _ := items.Load(key)
		fields := item.(map[string]any)
		if want["idempotency_key"] = fields["idempotency_key"].(string); !reflect.DeepEqual(fields, want) {
			t.Errorf("the item is %v", fields)
		}
	}
}

func TestAnAddressThatRejectsABatchGetsSingleRequests(t *testing.T) {
	for _, status := range []int{http.StatusNotFound, http.StatusForbidden, http.StatusNotImplemented, http.StatusOK} {
		member, client := batchingStore(t, answers(status, "a proxy\n"))
		together(t, client, putting(t, client, "a", 7), putting(t, client, "b", 7))
		checkVersions(t, client.Batch(limited(t), puts(100)), 7)
		if count := member.count("/v1/batch"); count != 1 {
			t.Errorf("status %d: %d batches", status, count)
		}
	}
}

func TestCallsTravelAloneIfAMemberHasNoMemoryForTheirBatch(t *testing.T) {
	member, client := batchingStore(t, reports(http.StatusTooManyRequests, "overloaded"))
	for range 2 {
		together(t, client, putting(t, client, "a", 7), putting(t, client, "b", 7))
	}
	if count := member.count("/v1/batch"); count != 2 {
		t.Errorf("%d batches", count)
	}
}

func TestAWriteWithoutALineIsRetriedWithItsKeyAndAge(t *testing.T) {
	for name, end := range map[string]http.HandlerFunc{
		"ended":        func(http.ResponseWriter, *http.Request) {},
		"disconnected": disconnects,
		"half a line":  func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"index":0,"status":201,"version":1`) },
	} {
		names := make(chan any, 1)
		member, client := batchingStore(t, servesLines(func(index int, item fakeItem) string {
			if item.field("key") == "lost" {
				names <- item.field("idempotency_key")
			}
			return withoutKey("lost")(index, item)
		}, end))
		member.handle("/v1/kv/lost", func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Idempotency-Key") != <-names || r.Header.Get("Idempotency-Age") == "" {
				t.Errorf("%s: the retry has the header %v", name, r.Header)
			}
			reports(http.StatusForbidden, "forbidden")(w, r)
		})
		together(t, client, putting(t, client, "a", 8), func() {
			if _, err := client.Put(limited(t), "lost", nil); !errors.Is(err, ErrOutcomeUnknown) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func TestABlockedItemDelaysNoOtherAndCanBeCancelled(t *testing.T) {
	ended := make(chan struct{})
	_, client := batchingStore(t, servesLines(withoutKey("blocked"), func(w http.ResponseWriter, r *http.Request) {
		silent(w, r)
		close(ended)
	}))
	ctx, cancel := context.WithCancel(limited(t))
	together(t, client, func() {
		defer cancel()
		putting(t, client, "a", 8)()
	}, func() {
		if _, err := client.Put(ctx, "blocked", nil); !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
	select {
	case <-ended:
	case <-limited(t).Done():
		t.Error("the request has continued without callers")
	}
}

func TestACancelledCallerDoesNotEndTheBatch(t *testing.T) {
	ctx, cancel := context.WithCancel(limited(t))
	left := make(chan struct{})
	_, client := batchingStore(t, func(w http.ResponseWriter, r *http.Request) {
		cancel()
		<-left
		servesLines(successLine, nil)(w, r)
	})
	together(t, client, putting(t, client, "a", 8), func() {
		defer close(left)
		if _, err := client.Put(ctx, "b", nil); !errors.Is(err, ErrOutcomeUnknown) {
			t.Error(err)
		}
	})
}

func TestAnItemThatIsCancelledInTheQueueIsNotSent(t *testing.T) {
	_, client := batchingStore(t, servesLines(func(index int, item fakeItem) string {
		if item.field("key") == "cancelled" {
			t.Error("the item was sent")
		}
		return successLine(index, item)
	}, nil))
	ctx, cancel := context.WithCancel(limited(t))
	result := make(chan error)
	release, running := queueTogether(t, client, putting(t, client, "a", 8), func() {
		_, err := client.Put(ctx, "cancelled", nil)
		result <- err
	}, putting(t, client, "b", 8))
	cancel()
	if err := <-result; !errors.Is(err, context.Canceled) || errors.Is(err, ErrOutcomeUnknown) {
		t.Error(err)
	}
	release()
	running.Wait()
}

func TestItemsKeepTheirOwnTimeoutsAndEndAfterClose(t *testing.T) {
	t.Parallel()
	member, client := batchingStore(t, silent)
	member.handle("/v1/kv", silent)
	together(t, client, func() {
		defer client.Close()
		if _, err := client.WithTimeout(time.Second).Get(limited(t), "a"); !errors.Is(err, ErrUnavailable) {
			t.Error(err)
		}
	}, func() {
		if _, err := client.Get(limited(t), "b"); !errors.Is(err, errClientClosed) {
			t.Error(err)
		}
	})
}

func TestItemsLeaveAFrozenMember(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 2)
	for _, member := range members {
		member.serveBatches(servesLines(successLine, nil))
	}
	client := routedClient(t, members...)
	members[0].freeze()
	began := time.Now()
	put := func() {
		if _, err := client.Put(limited(t), "key", nil); err != nil || time.Since(began) > 4*frozenAfter {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	}
	together(t, client, put, put)
}

func TestLargeValuesTravelAlone(t *testing.T) {
	member, client := batchingStore(t, servesLines(func(index int, _ fakeItem) string {
		return fmt.Sprintf(`{"index":%d,"status":200,"version":8,"value_omitted":true}`, index)
	}, nil))
	large, ctx := make([]byte, maxCombinedBytes+1), limited(t)
	member.handle("/v1/kv", answers(http.StatusOK, string(large), "ETag", `"7"`))
	get := func() {
		if item, err := client.Get(ctx, "key"); err != nil || len(item.Value) != len(large) {
			t.Errorf("the value is incomplete: %v", err)
		}
	}
	together(t, client, get, get)
	checkVersions(t, client.Batch(ctx, []BatchItem{BatchPut("a", large), BatchPut("b", large), BatchGet("c"), BatchGet("d")}), 7)
	if count := member.count("/v1/batch"); count != 1 {
		t.Errorf("%d batches", count)
	}
}
