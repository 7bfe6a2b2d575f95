package oracle

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

var bothProtocols = []route{{member: 1}, {member: 2, json: true}}

// puts returns puts of consecutive keys from "k" to "l". The values differ, and have another order than the keys.
func puts(first, count, valueBytes int, lease int64) (operations []*pb.RequestOp) {
	for index := first; index < first+count; index++ {
		value := fmt.Appendf(bytes.Repeat([]byte{'v'}, valueBytes), "%d", index*7919%100_003)
		operations = append(operations, putOperation(&pb.PutRequest{Key: fmt.Appendf(nil, "k%05d", index), Value: value, Lease: lease}))
	}
	return operations
}

func TestLimitsAreTheSame(t *testing.T) {
	p, key := newPair(t, 0), []byte("k")
	for _, via := range bothProtocols {
		for _, count := range []int{127, 128, 129} {
			for _, txn := range []*pb.TxnRequest{
				{Success: puts(0, count, 1, 0)},
				{Failure: puts(0, count, 1, 0)},
				{Compare: slices.Repeat([]*pb.Compare{{Key: key}}, count)},
				{Success: []*pb.RequestOp{txnOperation(&pb.TxnRequest{Success: puts(0, count, 1, 0)})}},
			} {
				p.finish(p.start(via, kvTxn, txn))
			}
		}
		for _, size := range []int{1536<<10 - 100, 1536<<10 + 1, 3 << 20} {
			p.finish(p.start(via, kvPut, &pb.PutRequest{Key: key, Value: bytes.Repeat(key, size), PrevKv: true}))
		}
		p.finish(p.start(via, kvPut, &pb.PutRequest{Key: bytes.Repeat(key, 32<<10)}))
		p.finish(p.start(via, kvRange, &pb.RangeRequest{Key: key, RangeEnd: []byte{0}}))
		p.finish(p.start(via, kvRange, &pb.RangeRequest{Key: key, SortOrder: 7}))
		p.finish(p.start(via, alarm, &pb.AlarmRequest{}))
		p.finish(p.start(via, logIn, &pb.AuthenticateRequest{Name: "name", Password: "password"}))
	}
}

// Annulus reads a large range in pages, and applies a large delete in portions. Clients must not notice that.
func TestLargeResultsAreTheSame(t *testing.T) {
	p, start, end := newPair(t, 0), []byte("k"), []byte("l")
	p.send(leaseGrant, &pb.LeaseGrantRequest{ID: 1, TTL: longTTL})
	for batch := range 40 {
		p.send(kvTxn, &pb.TxnRequest{Success: puts(128*batch, 128, 900, int64(batch%2))})
	}
	filled := p.revision
	live := p.watch(route{}, &pb.WatchCreateRequest{Key: start, RangeEnd: end, PrevKv: true})
	live.add(&pb.WatchCreateRequest{Key: start, RangeEnd: end, PrevKv: true, Fragment: true})
	p.send(leaseTime, &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})
	p.send(leaseRevoke, &pb.LeaseRevokeRequest{ID: 1})
	count := rangeOperation(&pb.RangeRequest{Key: start, RangeEnd: end, Limit: 2})
	deletion := deleteOperation(&pb.DeleteRangeRequest{Key: []byte("k00007"), RangeEnd: end, PrevKv: true})
	p.send(kvTxn, &pb.TxnRequest{Success: []*pb.RequestOp{count, deletion, count, putOperation(&pb.PutRequest{Key: start}), count}})
	live.settle()
	for _, via := range bothProtocols {
		for _, r := range []*pb.RangeRequest{
			{},
			{Limit: 3000},
			{CountOnly: true},
			{Limit: 500, MinModRevision: filled - 10, KeysOnly: true},
			{Limit: 3000, SortOrder: pb.RangeRequest_DESCEND},
			{Limit: 3000, SortOrder: pb.RangeRequest_ASCEND, SortTarget: pb.RangeRequest_VALUE},
		} {
			r.Key, r.RangeEnd, r.Revision = start, end, filled
			p.finish(p.start(via, kvRange, r))
		}
		p.watch(via, &pb.WatchCreateRequest{Key: start, RangeEnd: end, StartRevision: filled - 2}).settle()
	}
}

// The check for duplicate keys ignores a delete without an end, so one revision can change a key twice.
func TestTwoChangesOfAKeyHaveTheSameEvents(t *testing.T) {
	p, key := newPair(t, 0), []byte("k")
	put := putOperation(&pb.PutRequest{Key: key, PrevKv: true})
	deletion := deleteOperation(&pb.DeleteRangeRequest{Key: key, RangeEnd: []byte{0}, PrevKv: true})
	stream := p.watch(route{}, &pb.WatchCreateRequest{Key: key, PrevKv: true})
	for _, operations := range [][]*pb.RequestOp{{put, deletion}, {put}, {put, deletion}, {put}, {deletion, put}, {deletion, put, deletion}} {
		p.send(kvTxn, &pb.TxnRequest{Success: operations})
	}
	stream.settle()
}

func TestFirstCompactionsAreTheSame(t *testing.T) {
	p := newPair(t, 0)
	for _, revision := range []int64{-1, 0, 2, 1, 1, 0} {
		p.send(kvCompact, &pb.CompactionRequest{Revision: revision})
		p.send(kvRange, &pb.RangeRequest{Key: []byte("k"), Revision: revision})
	}
}

// A known difference. Outside a transaction, both read the current keys.
func TestOnlyEtcdRejectsANegativeRevisionInATransaction(t *testing.T) {
	if os.Getenv("ANNULUS_TESTED_ETCD") != "" {
		t.Skip("both sides are etcd")
	}
	p := newPair(t, 0)
	read := func(revision int64) *pb.TxnRequest {
		return &pb.TxnRequest{Success: []*pb.RequestOp{rangeOperation(&pb.RangeRequest{Key: []byte("k"), Revision: revision})}}
	}
	p.send(kvPut, &pb.PutRequest{Key: []byte("k")})
	current, c := p.finish(p.start(route{}, kvTxn, read(0))), p.start(route{}, kvTxn, read(-2))
	p.compare(c.description, current, p.receive(c, 1))
	if response := p.receive(c, 0); response["code"] == nil {
		t.Errorf("etcd has returned %v; remove the difference from docs/etcd.md", response)
	}
}

func TestLeasesEndInTheSameWay(t *testing.T) {
	p := newPair(t, 0)
	all := p.watch(route{}, &pb.WatchCreateRequest{RangeEnd: []byte{0}, PrevKv: true})
	for index, ttl := range []int64{-1, 0, 1, 2, 8} {
		p.send(leaseGrant, &pb.LeaseGrantRequest{ID: int64(index + 1), TTL: ttl})
	}
	p.send(kvTxn, &pb.TxnRequest{Success: puts(0, 3, 1, 5)})
	p.converge(leaseList, &pb.LeaseLeasesRequest{}, func(r object) bool { return r["leases"] == nil && revisionOf(r) == 3 })
	p.send(leaseRenew, &pb.LeaseKeepAliveRequest{ID: 5})
	p.send(leaseTime, &pb.LeaseTimeToLiveRequest{ID: 5, Keys: true})
	all.settle()
}

func TestCancelledWaitersLeaveTheQueue(t *testing.T) {
	p := newPair(t, 0)
	p.withLeases(func(name []byte) {
		p.send(lockAcquire, &lock.LockRequest{Name: name, Lease: holder})
		for _, via := range bothProtocols {
			waiting := p.start(via, lockAcquire, &lock.LockRequest{Name: name, Lease: waiter})
			p.awaitWaiters(name, 1)
			p.send(lockAcquire, &lock.LockRequest{Name: name, Lease: holder})
			waiting.close()
			p.awaitWaiters(name, 0)
		}
	})
}

func TestHandwrittenJSONHasTheSameEffect(t *testing.T) {
	p := newPair(t, 0)
	for _, request := range [][2]string{
		{"lease/grant", `{"TTL": 7200, "ID": 9007199254740993}`},
		{"kv/put", `{"key": "YQ==", "value": "+//+", "lease": 9007199254740993, "unknown": [{}]}`},
		{"kv/put", `{"key": "Yg==", "value": null, "lease": null, "prev_kv": null}`},
		{"kv/range", `{"key": "AA==", "range_end": "AA==", "limit": 1, "sort_order": 2}`},
		{"kv/txn", `{"compare": [{"key": "YQ==", "target": "MOD", "mod_revision": 2}], "success": [{"requestRange": {"key": "YQ=="}}]}`},
		{"kv/txn", `{"compare": null, "success": []}`},
		{"lease/leases", ``},
		{"kv/range", ``},
		{"kv/put", `{"key": "YQ=="`},
		{"kv/put", `[]`},
		{"kv/put", `{"key": "no base64!"}`},
		{"kv/put", `{"key": 1}`},
		{"kv/put", `{"key": "YQ==", "lease": "one"}`},
		{"kv/put", `{"key": "YQ==", "lease": 9223372036854775808}`},
		{"kv/range", `{"key": "YQ==", "limit": 1.5}`},
		{"kv/range", `{"key": "YQ==", "sort_order": 7}`},
		{"kv/range", `{"key": "YQ", "limit": 1.0}`},
		{"kv/range", `{"key": "YQ", "limit": "1e1"}`},
		{"kv/put", `{"key": "-__-", "value": "YWI"}`},
		{"kv/range", `{"key": "AA==", "range_end": "AA=="}`},
	} {
		c, responses := call{description: fmt.Sprint(request)}, [2]object{}
		for side, members := range p.sides {
			c.sides[side] = members[0].post(t.Context(), request[0], request[1])
			responses[side] = p.receive(c, side)
			// Each parser has its own texts.
			delete(responses[side], "message")
			delete(responses[side], "error")
		}
		p.compare(c.description, responses[0], responses[1])
	}
}
