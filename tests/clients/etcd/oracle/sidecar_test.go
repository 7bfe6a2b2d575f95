package oracle

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"annulus.dev/tests/etcd/servers"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func TestSidecarKeepsStreamsAndLeasesWhileMembersFail(t *testing.T) {
	store := servers.ForTest(t)
	address := must(store.StartSidecar())
	client := connect(t, clientv3.Config{Endpoints: []string{address}, Username: "ignored", Password: "ignored"})
	ctx, cancel := context.WithTimeout(t.Context(), 3*servers.Patience)
	defer cancel()
	if members := must(client.MemberList(ctx)).Members; len(members) != 1 || !slices.Equal(members[0].ClientURLs, []string{"http://" + address}) {
		t.Fatal(members)
	}
	session := must(concurrency.NewSession(client, concurrency.WithTTL(8)))
	check(t, concurrency.NewMutex(session, "lock").Lock(ctx))
	// The client library would hide a broken stream.
	watch := must(pb.NewWatchClient(client.ActiveConnection()).Watch(ctx))
	check(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("count")}}}))
	revision := must(watch.Recv()).Header.Revision

	// write puts for some time, checks the events, and returns the number of failed puts.
	write := func(duration time.Duration) (failures int) {
		last := revision
		for end, err := time.Now().Add(duration), error(nil); time.Now().Before(end) || err != nil; time.Sleep(10 * time.Millisecond) {
			var response *clientv3.PutResponse
			if response, err = client.Put(ctx, "count", "1"); err == nil {
				last = response.Header.Revision
			} else if failures++; ctx.Err() != nil {
				t.Fatal(err)
			}
			must(pb.NewKVClient(client.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("count")}))
		}
		for revision < last {
			response := must(watch.Recv())
			for _, event := range response.Events {
				if revision++; event.Kv.ModRevision != revision {
					t.Fatalf("expected revision %d: %v", revision, event)
				}
			}
			if len(response.Events) == 0 {
				t.Fatalf("the application did not ask for %v", response)
			}
		}
		return failures
	}
	// The first member stops last, because a new sidecar needs it to find the others.
	for _, member := range slices.Backward(store.Members) {
		stopped := make(chan error)
		go func() { stopped <- member.Signal(syscall.SIGTERM); stopped <- member.Wait() }()
		failures := write(time.Second)
		check(t, <-stopped, <-stopped, member.Start(), member.AwaitReads())
		if failures += write(time.Second); failures > 0 {
			t.Errorf("%d puts failed in a planned restart", failures)
		}
	}
	for _, member := range store.Members {
		check(t, member.Kill())
		write(time.Second)
		check(t, member.Start(), member.AwaitReads(), member.Signal(syscall.SIGSTOP))
		write(2 * time.Second)
		check(t, member.Signal(syscall.SIGCONT), member.AwaitReads())
	}
	select {
	case <-session.Done():
		t.Fatal("the lease has ended")
	default:
	}
	if held := must(client.Get(ctx, fmt.Sprintf("lock/%x", session.Lease()))); held.Count != 1 {
		t.Fatal("the lock is lost")
	}
}
