package oracle

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"annulus.dev/tests/etcd/servers"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	listedKeys       = 10_000
	listedValueBytes = 2048
	// Kubernetes' clients ask for pages of this size.
	listedPageKeys = 500
)

// BenchmarkListing lists all keys on etcd and on Annulus in turn, and reports the median times. It uses each member equally often.
func BenchmarkListing(b *testing.B) {
	etcd := must(servers.StartEtcd(tool(b, "go.etcd.io/etcd/server/v3")))
	etcd.StopAfter(b)
	sides := [2][]pb.KVClient{filled(b, etcd), filled(b, servers.ForTest(b))}
	for _, limit := range []int64{0, listedPageKeys} {
		b.Run(fmt.Sprint("limit=", limit), func(b *testing.B) {
			var times [2][]time.Duration
			for round := 0; b.Loop(); round++ {
				for side, clients := range sides {
					started := time.Now()
					listAll(b, clients[round%len(clients)], limit)
					times[side] = append(times[side], time.Since(started))
				}
			}
			for side, unit := range []string{"etcd-ms", "annulus-ms"} {
				slices.Sort(times[side])
				b.ReportMetric(times[side][len(times[side])/2].Seconds()*1000, unit)
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

// filled writes the keys in a random order, and returns a client for each member.
func filled(b *testing.B, store *servers.Store) (clients []pb.KVClient) {
	for _, address := range store.Addresses() {
		connection := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30))))
		b.Cleanup(func() { connection.Close() })
		clients = append(clients, pb.NewKVClient(connection))
	}
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, listedValueBytes)
	for _, number := range rand.New(random).Perm(listedKeys) {
		must(random.Read(value))
		must(clients[0].Put(b.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "/registry/pods/default/pod-%05d", number), Value: value}))
	}
	return clients
}

// listAll reads all keys at one revision, in pages of at most `limit` keys.
func listAll(b *testing.B, client pb.KVClient, limit int64) {
	request, count := &pb.RangeRequest{Key: []byte("/registry/pods/"), RangeEnd: []byte("/registry/pods0"), Limit: limit}, 0
	for more := true; more; {
		page := must(client.Range(b.Context(), request))
		more, count = page.More, count+len(page.Kvs)
		request.Key, request.Revision = append(slices.Clone(page.Kvs[len(page.Kvs)-1].Key), 0), page.Header.Revision
	}
	if count != listedKeys {
		b.Fatalf("the listing has %d keys", count)
	}
}
