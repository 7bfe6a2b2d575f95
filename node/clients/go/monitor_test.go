package annulus

import (
	"context"
	"io"
	"net/http"
	"testing"
	"time"
)

// quickly is less than any limit that a timeout of an hour allows, so only a health check can meet it.
const quickly = longestAttempt

func TestAFrozenMemberCostsSeconds(t *testing.T) {
	for name, call := range map[string]func(context.Context, *Client) error{
		"put":     func(ctx context.Context, c *Client) error { return errorOf(c.Put(ctx, "key", nil)) },
		"lock":    func(ctx context.Context, c *Client) error { return errorOf(c.Lock(ctx, "job", Wait(Forever))) },
		"watch":   func(ctx context.Context, c *Client) error { return errorOf(c.Watch(ctx)) },
		"release": func(_ context.Context, c *Client) error { return releaseGrant(c.sender, "job", 7) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members, began := newMembers(t, 2), time.Now()
			members[0].freeze()
			err := call(limited(t), patientClient(t, members...))
			if taken := time.Since(began); err != nil || taken >= quickly || members[0].count("/healthz") == 0 {
				t.Errorf("%v after %v and %d health checks", err, taken, members[0].count("/healthz"))
			}
		})
	}
}

func TestCallsShareAHealthCheck(t *testing.T) {
	t.Parallel()
	const calls = 20
	members, results := newMembers(t, 2), make(chan error, calls)
	members[0].freeze()
	client, ctx := patientClient(t, members...).WithoutDiscovery(), limited(t)
	for range calls {
		go func() { results <- errorOf(client.Put(ctx, "key", nil)) }()
	}
	for range calls {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	if checks := members[0].count("/healthz"); checks > calls/4 {
		t.Errorf("%d health checks", checks)
	}
}

func TestASlowMemberIsNotAbandoned(t *testing.T) {
	const delay = frozenAfter + time.Second
	trickles := func(w http.ResponseWriter, r *http.Request) {
		for began := time.Now(); time.Since(began) < delay && sleep(r.Context(), 50*time.Millisecond) == nil; {
			w.Header().Set("ETag", `"7"`)
			_, _ = io.WriteString(w, "x")
			w.(http.Flusher).Flush()
		}
	}
	for name, test := range map[string]struct {
		members      int
		read, health http.HandlerFunc
	}{
		"a live member":    {2, delayed(delay, stored()), answers(http.StatusOK, "")},
		"a slow line":      {2, trickles, silent},
		"the only address": {1, delayed(delay, stored()), silent},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := newMembers(t, test.members)
			members[0].handle("/v1/kv", test.read)
			members[0].handle("/healthz", test.health)
			must(patientClient(t, members...).WithTimeout(defaultTimeout).Get(limited(t), "key"))(t)
			if first, last := members[0].count("/v1/kv"), members[test.members-1].count("/v1/kv"); first != 1 || test.members > 1 && last != 0 {
				t.Errorf("%d requests to the first member, %d to the last", first, last)
			}
		})
	}
}

func TestAShortLeaseSurvivesAFrozenMember(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 2)
	members[0].handle("/v1/locks", granted("5000"))
	lock := must(patientClient(t, members...).Lock(limited(t), "job", TTL(5*time.Second)))(t)
	members[0].freeze()
	eventually(t, "another member renews the lease", func() bool { return members[1].count("/v1/locks/job/renew") > 0 })
	if err := lock.Release(); err != nil {
		t.Error(err)
	}
}

func TestAWaitingClientDiscoversTheMembers(t *testing.T) {
	t.Parallel()
	members, acquired := newMembers(t, 2), make(chan error, 1)
	members[0].handle("/v1/locks", silent)
	client, ctx := patientClient(t, members[0]), limited(t)
	go func() { acquired <- errorOf(client.Lock(ctx, "job", Wait(Forever))) }()
	awaitDiscovery(t, client)
	members[0].freeze()
	if err := <-acquired; err != nil {
		t.Error(err)
	}
}

func TestCallsWithShortDeadlinesLeaveAFrozenMember(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 2)
	members[0].freeze()
	client := patientClient(t, members...)
	eventually(t, "a call succeeds", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), shortestAttempt/2)
		defer cancel()
		return errorOf(client.Get(ctx, "key")) == nil
	})
}
