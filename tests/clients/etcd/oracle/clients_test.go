package oracle

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"annulus.dev/tests/etcd/servers"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
)

// fourMembers starts a store in which one member has no replica of the keyspace, and a sidecar. It returns all their addresses.
func fourMembers(t *testing.T) (*servers.Store, []string) {
	store := servers.ForTest(t)
	check(t, store.Grow())
	return store, append(store.Addresses(), must(store.StartSidecar()))
}

// inParallel calls `work` with each number below `count`.
func inParallel(count int, work func(n int)) {
	var next atomic.Int64
	var workers sync.WaitGroup
	for range 64 {
		workers.Go(func() {
			for n := int(next.Add(1)) - 1; n < count; n = int(next.Add(1)) - 1 {
				work(n)
			}
		})
	}
	workers.Wait()
}

// The package `concurrency` reads with `serializable`, also at the revision of its last response.
func TestTheSTMLosesNoIncrementAtAnyEndpoint(t *testing.T) {
	_, addresses := fourMembers(t)
	levels := []concurrency.Isolation{concurrency.SerializableSnapshot, concurrency.RepeatableReads, concurrency.ReadCommitted}
	for _, address := range addresses {
		client := connect(t, clientv3.Config{Endpoints: []string{address}})
		for _, level := range levels {
			key := fmt.Sprint(address, "/", level)
			for range 50 {
				_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
					count, _ := strconv.Atoi(stm.Get(key))
					stm.Get("another key")
					stm.Put(key, strconv.Itoa(count+1))
					return nil
				}, concurrency.WithIsolation(level))
				check(t, err)
			}
			if count := string(must(client.Get(t.Context(), key)).Kvs[0].Value); count != "50" {
				t.Errorf("%s has counted %s of 50 increments", key, count)
			}
		}
	}
}

func TestAMemberServesTheRevisionsOfItsEvents(t *testing.T) {
	_, addresses := fourMembers(t)
	writer := connect(t, clientv3.Config{Endpoints: addresses[:1]})
	for _, address := range addresses {
		client := connect(t, clientv3.Config{Endpoints: []string{address}})
		events := client.Watch(t.Context(), address, clientv3.WithCreatedNotify())
		<-events
		for range 50 {
			must(writer.Put(t.Context(), address, ""))
			revision := (<-events).Events[0].Kv.ModRevision
			_, err := client.Get(t.Context(), address, clientv3.WithSerializable(), clientv3.WithRev(revision))
			check(t, err)
		}
	}
}

func TestTenThousandLeasesAndWatchesSurviveAStallAndARollingRestart(t *testing.T) {
	const count, ttl = 10_000, 30
	for _, via := range []string{"follower", "member without a replica", "sidecar"} {
		t.Run(via, func(t *testing.T) {
			store, addresses := fourMembers(t)
			ctx, cancel := context.WithTimeout(t.Context(), 5*servers.Patience)
			defer cancel()
			roles, sidecar := must(store.Roles()), addresses[len(addresses)-1]
			address := map[string]string{"follower": roles.Follower, "member without a replica": roles.WithoutReplica, "sidecar": sidecar}[via]
			var ended atomic.Int64
			client := connect(t, clientv3.Config{Endpoints: []string{address}})
			// The client library would hide the loss of the connection.
			witness := must(pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(ctx))
			watches := make([]clientv3.WatchChan, count)
			inParallel(count, func(n int) { watches[n] = client.Watch(ctx, fmt.Sprint("watched/", n)) })
			inParallel(count, func(int) {
				renewals := must(client.KeepAlive(ctx, must(client.Grant(ctx, ttl)).ID))
				go func() {
					for range renewals {
					}
					ended.Add(1)
				}()
			})
			firstTTLEnds := time.After((ttl + 2) * time.Second)

			signalAll := func(signal syscall.Signal) {
				for _, member := range store.Members {
					check(t, member.Signal(signal))
				}
			}
			signalAll(syscall.SIGSTOP)
			// The client renews each lease after a third of its TTL.
			time.Sleep(ttl / 3 * time.Second)
			signalAll(syscall.SIGCONT)
			for _, member := range store.Members {
				check(t, member.AwaitReads())
			}
			check(t, witness.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
			if _, err := witness.Recv(); err != nil {
				t.Errorf("the stall has ended a stream: %v", err)
			}
			for _, member := range store.Members {
				check(t, member.Signal(syscall.SIGTERM), member.Wait(), member.Start(), member.AwaitReads())
			}
			<-firstTTLEnds

			if leases := must(client.Leases(ctx)).Leases; len(leases) != count || ended.Load() != 0 {
				t.Errorf("%d leases are left, and the client has given up %d", len(leases), ended.Load())
			}
			inParallel(count, func(n int) {
				revision := must(client.Put(ctx, fmt.Sprint("watched/", n), "")).Header.Revision
				if response := <-watches[n]; len(response.Events) != 1 || response.Events[0].Kv.ModRevision != revision {
					t.Errorf("watch %d: %v", n, response.Err())
				}
			})
		})
	}
}

// etcdctl watches in this way. The client ends its watch after "no leader", and resumes it after other temporary errors.
func TestAQuietWatchSurvivesARestartAfterItsRevisionIsCompacted(t *testing.T) {
	store := servers.ForTest(t)
	client := connect(t, clientv3.Config{Endpoints: store.Addresses()[:1]})
	writer := connect(t, clientv3.Config{Endpoints: store.Addresses()[1:]})
	first := must(writer.Put(t.Context(), "services/a", "1")).Header.Revision
	check(t, store.Run(0, "keyspaces", "change", "default", "--history=10s"))
	events := client.Watch(t.Context(), "services/", clientv3.WithPrefix(), clientv3.WithRev(first))
	<-events
	must(writer.Put(t.Context(), "other", ""))
	last := must(writer.Delete(t.Context(), "other")).Header.Revision
	must(writer.Put(t.Context(), "last", ""))
	check(t, servers.Until(func() error {
		if _, err := writer.Get(t.Context(), "other", clientv3.WithRev(last)); !errors.Is(err, rpctypes.ErrCompacted) {
			return fmt.Errorf("the revision is not compacted: %v", err)
		}
		return nil
	}))
	check(t, store.Members[0].Kill(), store.Members[0].Start(), store.Members[0].AwaitReads())
	must(writer.Put(t.Context(), "services/b", "2"))
	if response := <-events; len(response.Events) != 1 || string(response.Events[0].Kv.Key) != "services/b" {
		t.Fatalf("the watch has %v: %v", response.Events, response.Err())
	}
	if response := <-client.Watch(t.Context(), "other", clientv3.WithRev(last)); response.CompactRevision == 0 {
		t.Fatalf("a watch that has missed an event has %v", response.Events)
	}
}

func TestWatchesThatRequireALeaderSurviveTheRemovalOfTheirMember(t *testing.T) {
	store, _ := fourMembers(t)
	check(t, store.Grow(), store.Grow())
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(t.Context()), 3*servers.Patience)
	defer cancel()
	var watches []clientv3.WatchChan
	addresses := store.Addresses()
	for _, address := range addresses {
		// As behind a Service, the client stays with its member until that closes the connection.
		next := address
		dial := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			defer func() { next = addresses[5] }()
			return (&net.Dialer{}).DialContext(ctx, "tcp", next)
		})
		client := connect(t, clientv3.Config{Endpoints: []string{address}, DialOptions: []grpc.DialOption{dial}})
		watches = append(watches, client.Watch(ctx, "key", clientv3.WithCreatedNotify()))
		<-watches[len(watches)-1]
	}
	writer := connect(t, clientv3.Config{Endpoints: addresses[3:]})
	for removed := range 3 {
		check(t, store.Run(5, "members", "remove", fmt.Sprint("node-", removed+1), "--wait"))
		// The removed member keeps running for longer than a stream waits for a leader.
		time.Sleep(5 * time.Second)
		revision := must(writer.Put(ctx, "key", "")).Header.Revision
		for index, watch := range watches {
			if response := <-watch; len(response.Events) != 1 || response.Events[0].Kv.ModRevision != revision {
				t.Fatalf("after the removal of node-%d, the watch at node-%d has ended: %v", removed+1, index+1, response.Err())
			}
		}
	}
}
