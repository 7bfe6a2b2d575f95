package annulus

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"testing"
	"time"
)

func TestCloseEndsAllWaits(t *testing.T) {
	calls := maps.Clone(waits)
	calls["retry"] = func(ctx context.Context, c *Client) error { return errorOf(c.Moment(ctx, time.Minute)) }
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			member, result := waitingMember(t), make(chan error, 1)
			member.handle("/v1/moments", reports(http.StatusServiceUnavailable, "no-leader"))
			client, ctx := patientClient(t, member), limited(t)
			go func() { result <- call(ctx, client) }()
			eventually(t, "the call starts", func() bool { return member.count("/v1/") > 0 })
			client.Close()
			if err := <-result; !errors.Is(err, errClientClosed) || !errors.Is(err, context.Canceled) {
				t.Errorf("got %v", err)
			}
			if name == "lock" {
				eventually(t, "the client leaves the queue", func() bool { return member.count("/v1/locks") == 2 })
			}
		})
	}
}

func TestCloseEndsTheDiscoveryButNotAHeldLock(t *testing.T) {
	t.Parallel()
	member := newMember(t)
	member.handle("/v1/ring", silent)
	client := patientClient(t, member)
	lock := must(client.Lock(limited(t), "job", TTL(time.Minute)))(t)
	client.Close()
	eventually(t, "the discovery ends", func() bool {
		client.sender.servers.mutex.Lock()
		defer client.sender.servers.mutex.Unlock()
		return !client.sender.servers.refresh.isRunning
	})
	must(lock.Put(lock.Context(), "key", nil))(t)
	if err := lock.Release(); err != nil {
		t.Error(err)
	}
}
