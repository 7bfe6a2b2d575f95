package annulus

import (
	"fmt"
	"iter"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// versionedMember lists one key, whose version the test can change.
func versionedMember(t *testing.T) (*fakeMember, *atomic.Uint64) {
	member, version := newMember(t), new(atomic.Uint64)
	member.handle("/v1/kv", func(w http.ResponseWriter, r *http.Request) {
		answers(http.StatusOK, fmt.Sprintf(`{"items":[{"key":"a","version":%d}]}`, version.Load()))(w, r)
	})
	return member, version
}

// follow returns a function that waits for the next state, and checks its version.
func follow(t *testing.T, member *fakeMember, interval time.Duration) func(version uint64) {
	next, stop := iter.Pull2(patientClient(t, member).Follow(limited(t), "", interval))
	t.Cleanup(stop)
	return func(version uint64) {
		t.Helper()
		if items, err, _ := next(); err != nil || items["a"].Version != version {
			t.Fatalf("got %v, %v, want the version %d", items, err, version)
		}
	}
}

func TestFollowListsOnceForABurstOfEvents(t *testing.T) {
	member, version := versionedMember(t)
	events := make(chan string)
	member.handle("/v1/watch", streams(func(w http.ResponseWriter, r *http.Request) {
		for {
			select {
			case text := <-events:
				streams(finishes, text)(w, r)
			case <-r.Context().Done():
				return
			}
		}
	}, progressText("1")))
	expect, began := follow(t, member, time.Hour), time.Now()
	expect(0)
	for _, text := range []string{strings.Repeat(putText("2"), 1000), eventText("reset", "3", `{"reason":"changes-unavailable"}`)} {
		changed := version.Add(1)
		events <- text
		expect(changed)
	}
	if listings := member.count("/v1/kv"); listings > 2+int(time.Since(began)/burstPause) {
		t.Errorf("%d listings in %v", listings, time.Since(began))
	}
}

func TestFollowReturnsTheStateOfAnotherStoreWithTheSameVersions(t *testing.T) {
	member, _ := versionedMember(t)
	member.handle("/v1/watch", streams(silent, progressText("1"), eventText("reset", "2", `{"reason":"other-store"}`)))
	expect := follow(t, member, time.Hour)
	expect(0)
	expect(0)
}
