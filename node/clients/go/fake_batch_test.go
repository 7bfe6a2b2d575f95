package annulus

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
)

// fakeItem has the fields of an item under its verb.
type fakeItem map[string]map[string]any

func (i fakeItem) field(name string) any {
	for _, fields := range i {
		return fields[name]
	}
	return nil
}

// successLine is the line of an item that has succeeded. The value of a key is the key.
func successLine(index int, item fakeItem) string {
	switch {
	case item["get"] != nil:
		return fmt.Sprintf(`{"index":%d,"status":200,"version":8,"value":%q}`, index, item.field("key"))
	case item["put"] != nil:
		return fmt.Sprintf(`{"index":%d,"status":201,"version":8}`, index)
	}
	return fmt.Sprintf(`{"index":%d,"status":204}`, index)
}

// servesLines responds to a batch in reverse order, and leaves out empty lines. If it has left one out, it then calls end.
func servesLines(lineOf func(int, fakeItem) string, end http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var batch struct{ Items []fakeItem }
		if err := json.NewDecoder(r.Body).Decode(&batch); err != nil || len(batch.Items) > maxBatchItems {
			reports(http.StatusBadRequest, "invalid")(w, r)
			return
		}
		isComplete := true
		for index, v := range slices.Backward(batch.Items) {
			if line := lineOf(index, v); line != "" {
				fmt.Fprintln(w, line)
			} else {
				isComplete = false
			}
		}
		if w.(http.Flusher).Flush(); !isComplete {
			end(w, r)
		}
	}
}

// withoutKey is like successLine, but has no line for this key.
func withoutKey(key string) func(int, fakeItem) string {
	return func(index int, item fakeItem) string {
		if item.field("key") == key {
			return ""
		}
		return successLine(index, item)
	}
}

// serveBatches adds batches to the ring of a member.
func (m *fakeMember) serveBatches(handler http.HandlerFunc) {
	ring := strings.Replace(ringText(m.advertised), "{", `{"batches":true,`, 1)
	m.handle("/v1/ring", answers(http.StatusOK, ring))
	m.handle("/v1/batch", handler)
}

// routedClient returns a client that has fetched the ring, and can use all members.
func routedClient(t *testing.T, members ...*fakeMember) *Client {
	client := patientClient(t, members[0])
	client.sender.findMembers()
	eventually(t, "the client has the ring", func() bool {
		servers := client.sender.servers
		servers.mutex.Lock()
		defer servers.mutex.Unlock()
		return servers.ring != nil && len(servers.usable()) == len(members)
	})
	return client
}

// batchingStore returns the only member of a store with batches, and its client.
func batchingStore(t *testing.T, handler http.HandlerFunc) (*fakeMember, *Client) {
	member := newMember(t)
	member.serveBatches(handler)
	return member, routedClient(t, member)
}

// queueTogether starts calls, and keeps their queues open until release is called.
func queueTogether(t *testing.T, client *Client, calls ...func()) (release func(), running *sync.WaitGroup) {
	c, running := client.sender.combiner, &sync.WaitGroup{}
	hold := func(change int) {
		c.mutex.Lock()
		defer c.mutex.Unlock()
		c.running.Add(int32(change))
		c.runnable += change
		c.progress.Broadcast()
	}
	hold(1)
	for _, call := range calls {
		running.Go(func() {
			call()
		})
	}
	eventually(t, "all calls are in a queue", func() bool {
		c.mutex.Lock()
		defer c.mutex.Unlock()
		count := 0
		for _, queue := range c.queues {
			count += queue.waiting
		}
		return count == len(calls)
	})
	return func() { hold(-1) }, running
}

// together runs calls in the same batches, and waits for them.
func together(t *testing.T, client *Client, calls ...func()) {
	release, running := queueTogether(t, client, calls...)
	release()
	running.Wait()
}

// putting returns a put that must return this version. Single requests return 7, and items 8.
func putting(t *testing.T, client *Client, key string, want uint64, options ...PutOption) func() {
	ctx := limited(t)
	return func() {
		if version, err := client.Put(ctx, key, []byte("value"), options...); version != want || err != nil {
			t.Errorf("put %q: version %d, %v", key, version, err)
		}
	}
}
