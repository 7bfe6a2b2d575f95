package oracle

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const rounds, stepsPerRound = 20, 100

func TestRandomRequestsGetTheSameResponses(t *testing.T) {
	first, count := uint64(1), must(strconv.ParseUint(cmp.Or(os.Getenv("ANNULUS_SEEDS"), "2"), 10, 32))
	if seed := os.Getenv("ANNULUS_SEED"); seed != "" {
		first, count = must(strconv.ParseUint(seed, 10, 63)), 1
	}
	for seed := first; seed < first+count; seed++ {
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { runSeed(newPair(t, seed)) }) {
			t.Fatalf("seed %d has failed; replay it with: ANNULUS_SEED=%d cargo xtest etcd", seed, seed)
		}
	}
}

func runSeed(p *pair) {
	for range rounds {
		p.round()
		// All watches have ended, because etcd reads an event's previous value only when it sends the event.
		// A watch that starts at the compacted revision depends on the removal of history, so the test awaits that.
		// A known difference: only etcd rejects a repeated compaction of revision 0.
		revision := cmp.Or(p.anyRevision(), 1)
		for slices.Contains(p.mixedRevisions, revision) {
			revision--
		}
		if p.send(kvCompact, &pb.CompactionRequest{Revision: revision, Physical: true})["code"] == nil {
			p.compacted = revision
		}
	}
	for _, outcome := range []string{"events", kvRange.json, kvPut.json, kvDelete.json, kvTxn.json, kvCompact.json, lockAcquire.json, campaign.json} {
		if p.outcomes[outcome] == 0 {
			p.Errorf("the seed has not tested %s", outcome)
		}
	}
	if !p.Failed() {
		for _, outcome := range slices.Sorted(maps.Keys(p.outcomes)) {
			p.Logf("%6d %s", p.outcomes[outcome], outcome)
		}
	}
}

func (p *pair) round() {
	shared := p.watch(route{member: p.IntN(3)}, p.watchRequest())
	streams := []*watches{shared}
	for range stepsPerRound {
		switch kind := p.IntN(100); {
		case kind < 80:
			p.useKeys()
		case kind < 92:
			p.useLeases()
		case kind < 96:
			shared.add(p.watchRequest())
		case kind < 99:
			streams = append(streams, p.watch(p.route(), p.watchRequest()))
		case len(shared.active) > 0:
			shared.settle()
			shared.cancel(pick(&p.generator, shared.ids()...))
		}
	}
	p.withLeases(p.contestLock)
	p.withLeases(p.contestElection)
	for _, stream := range streams {
		stream.settle()
		stream.call.close()
	}
	p.send(kvRange, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
}

func (p *pair) useKeys() {
	switch kind := p.IntN(20); {
	case kind < 6:
		p.send(kvPut, p.putRequest(true))
	case kind < 7:
		p.send(kvDelete, p.deleteRequest())
	case kind < 14:
		before, depth, mayDelete := p.revision, p.IntN(3), p.oneIn(2)
		p.send(kvTxn, p.txnRequest(depth, mayDelete))
		if mayDelete && p.revision > before {
			p.mixedRevisions = append(p.mixedRevisions, p.revision)
		}
	case kind < 19:
		p.send(kvRange, p.rangeRequest())
	default:
		// A member may lag behind the responses of other members, but not behind its own.
		via, request := p.route(), p.rangeRequest()
		p.finish(p.start(via, kvPut, &pb.PutRequest{Key: []byte("c")}))
		request.Serializable = true
		p.finish(p.start(via, kvRange, request))
	}
}

func (p *pair) useLeases() {
	// Three calls have a second path in JSON.
	eitherPath := func(m method) method {
		m.json = sometimes(&p.generator, 2, "kv/") + m.json
		return m
	}
	anyLease := pick(&p.generator, p.lease(), p.lease(), p.lease(), 0)
	switch p.IntN(8) {
	case 0:
		p.send(eitherPath(leaseRevoke), &pb.LeaseRevokeRequest{ID: anyLease})
	case 1:
		p.send(leaseRenew, &pb.LeaseKeepAliveRequest{ID: anyLease})
	case 2, 3:
		p.send(eitherPath(leaseTime), &pb.LeaseTimeToLiveRequest{ID: anyLease, Keys: p.oneIn(2)})
	case 4:
		p.send(eitherPath(leaseList), &pb.LeaseLeasesRequest{})
	default:
		p.send(leaseGrant, &pb.LeaseGrantRequest{ID: p.lease(), TTL: pick[int64](&p.generator, longTTL, longTTL, 86400, 9e9, 9e9+1)})
	}
}
