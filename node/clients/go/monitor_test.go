package annulus

import (
	"context"
	"io"
	"net/http"
	"testing"
	"time"
)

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

func TestAMemberOnASlowLineIsNotAbandoned(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 2)
	members[0].handle("/healthz", silent)
	members[0].handle("/v1/kv", func(w http.ResponseWriter, r *http.Request) {
		for began := time.Now(); time.Since(began) < frozenAfter+time.Second && sleep(r.Context(), 50*time.Millisecond) == nil; {
			w.Header().Set("ETag", `"7"`)
			_, _ = io.WriteString(w, "x")
			w.(http.Flusher).Flush()
		}
	})
	must(patientClient(t, members...).WithTimeout(defaultTimeout).Get(limited(t), "key"))(t)
	if first, second := members[0].count("/v1/kv"), members[1].count("/v1/kv"); first != 1 || second != 0 {
		t.Errorf("%d requests to the first member, %d to the second", first, second)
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
