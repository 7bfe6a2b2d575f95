package oracle

import (
	"math"
	"math/rand/v2"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// longTTL is the time in seconds of a lease that must not expire during a test.
const longTTL = 7200

// With more than twelve keys, etcd's order of equal items in a sorted range is arbitrary.
var keys = []string{"\x00", "a", "a\x00", "a\x00\x01", "a/", "a/b", "a\xff", "b", "b/ü", "c", "\xff", "\xff\xff"}

// generator creates random requests. Most are valid, and refer to existing keys, leases and revisions.
type generator struct {
	*rand.Rand
	revision, compacted int64
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

// sometimes returns the value in one of n cases, and otherwise zero.
func sometimes[T any](g *generator, n int, value T) (zero T) {
	if g.oneIn(n) {
		return value
	}
	return zero
}

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g *generator) route() route {
	return route{member: g.IntN(3), json: g.oneIn(2), camelCase: g.oneIn(4), enumNumbers: g.oneIn(4), defaults: g.oneIn(4)}
}

func (g *generator) key() []byte {
	if g.oneIn(150) {
		return nil
	}
	return []byte(pick(g, keys...))
}

func (g *generator) keyRange() (key, end []byte) {
	switch g.IntN(6) {
	case 0:
		return []byte{0}, []byte{0}
	case 1:
		return g.key(), []byte{0}
	case 2:
		return []byte("a"), []byte("b")
	case 3:
		return g.key(), g.key()
	}
	return g.key(), nil
}

func (g *generator) value() []byte {
	return []byte(pick(g, "", "1", "2", "10", "\x00", "\xfb\xff\xfe", "<\"é\">\n"))
}

func (g *generator) lease() int64 { return pick[int64](g, 1, 2, 1<<53+1, math.MaxInt64, -7) }

func (g *generator) anyRevision() int64 {
	switch g.IntN(12) {
	case 0:
		return pick(g, -1, 1, g.revision+1, g.revision+2, math.MaxInt64)
	case 1:
		return g.compacted + pick[int64](g, -1, 0, 1)
	}
	return max(1, g.revision-g.Int64N(15))
}

func (g *generator) rangeRequest() *pb.RangeRequest {
	r := &pb.RangeRequest{
		Limit: sometimes(g, 2, pick[int64](g, -1, 1, 1, 2, 3, 5, math.MaxInt64)), Revision: sometimes(g, 3, g.anyRevision()),
		SortOrder: pb.RangeRequest_SortOrder(g.IntN(3)), SortTarget: sometimes(g, 2, pb.RangeRequest_SortTarget(g.IntN(5))),
		KeysOnly: g.oneIn(5), CountOnly: g.oneIn(8),
		MinModRevision: sometimes(g, 8, g.anyRevision()), MaxModRevision: sometimes(g, 8, g.anyRevision()),
		MinCreateRevision: sometimes(g, 8, g.anyRevision()), MaxCreateRevision: sometimes(g, 8, g.anyRevision()),
	}
	r.Key, r.RangeEnd = g.keyRange()
	return r
}

func (g *generator) putRequest(mayKeep bool) *pb.PutRequest {
	r := &pb.PutRequest{Key: g.key(), PrevKv: g.oneIn(2), IgnoreValue: mayKeep && g.oneIn(8), IgnoreLease: mayKeep && g.oneIn(8)}
	if !r.IgnoreValue || g.oneIn(8) {
		r.Value = g.value()
	}
	if !r.IgnoreLease || g.oneIn(3) {
		r.Lease = sometimes(g, 3, g.lease())
	}
	return r
}

func (g *generator) deleteRequest() *pb.DeleteRangeRequest {
	r := &pb.DeleteRangeRequest{Key: g.key(), PrevKv: g.oneIn(2)}
	if g.oneIn(3) {
		r.Key, r.RangeEnd = g.keyRange()
	}
	return r
}

func (g *generator) comparison() *pb.Compare {
	c := &pb.Compare{Result: pb.Compare_CompareResult(g.IntN(4)), Target: pb.Compare_CompareTarget(g.IntN(5))}
	c.Key, c.RangeEnd = g.keyRange()
	operand := c.Target
	if g.oneIn(10) {
		// The operand is missing, or belongs to another target.
		operand = pb.Compare_CompareTarget(g.IntN(6))
	}
	switch operand {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: g.Int64N(5) - 1}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: sometimes(g, 2, g.anyRevision())}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: sometimes(g, 2, g.anyRevision())}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: g.value()}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: sometimes(g, 2, g.lease())}
	}
	return c
}

// txnRequest has either deletes, or puts that keep a value or a lease. etcd exits if such a put follows a delete of its key.
func (g *generator) txnRequest(depth int, mayDelete bool) *pb.TxnRequest {
	r := &pb.TxnRequest{}
	for range g.IntN(3) {
		r.Compare = append(r.Compare, g.comparison())
	}
	for _, branch := range []*[]*pb.RequestOp{&r.Success, &r.Failure} {
		for range g.IntN(depth + 3) {
			*branch = append(*branch, g.operation(depth, mayDelete))
		}
	}
	return r
}

func (g *generator) operation(depth int, mayDelete bool) *pb.RequestOp {
	switch kind := g.IntN(6); {
	case g.oneIn(300):
		return &pb.RequestOp{}
	case kind < 2:
		return putOperation(g.putRequest(!mayDelete))
	case kind == 2 && mayDelete:
		return deleteOperation(g.deleteRequest())
	case kind == 3 && depth > 0:
		return txnOperation(g.txnRequest(depth-1, mayDelete))
	}
	r := g.rangeRequest()
	// See TestOnlyEtcdRejectsANegativeRevisionInATransaction.
	r.Revision = max(0, r.Revision)
	return rangeOperation(r)
}

func (g *generator) watchRequest() *pb.WatchCreateRequest {
	r := &pb.WatchCreateRequest{
		StartRevision: sometimes(g, 2, min(g.anyRevision(), g.revision+3)), WatchId: sometimes(g, 3, g.Int64N(6)),
		PrevKv: g.oneIn(2), Fragment: g.oneIn(4), ProgressNotify: g.oneIn(4),
	}
	r.Key, r.RangeEnd = g.keyRange()
	for range pick(g, 0, 0, 0, 1, 1, 2) {
		r.Filters = append(r.Filters, pb.WatchCreateRequest_FilterType(g.IntN(2)))
	}
	return r
}

func rangeOperation(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func putOperation(r *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
}

func deleteOperation(r *pb.DeleteRangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
}

func txnOperation(r *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}
}
