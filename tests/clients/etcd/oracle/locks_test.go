package oracle

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	election "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// The leases of the clients that compete for a lock or an election.
const holder, waiter, unknownLease = 0xb0b, 0xa11ce, 0xdead

// withLeases runs a contest, and then removes its keys.
func (p *pair) withLeases(contest func(name []byte)) {
	p.send(leaseGrant, &pb.LeaseGrantRequest{ID: holder, TTL: longTTL})
	p.send(leaseGrant, &pb.LeaseGrantRequest{ID: waiter, TTL: longTTL})
	contest([]byte(pick(&p.generator, "job", "a/job/", "", "j\xff")))
	p.send(leaseRevoke, &pb.LeaseRevokeRequest{ID: waiter})
	p.send(leaseRevoke, &pb.LeaseRevokeRequest{ID: holder})
}

func (p *pair) awaitWaiters(name []byte, count int64) {
	p.converge(kvRange, &pb.RangeRequest{Key: fmt.Appendf(nil, "%s/%x", name, waiter)}, func(r object) bool { return number(r, "count") == count })
}

func (p *pair) checkWaits(c call) {
	if len(c.sides[0].responses)+len(c.sides[1].responses) > 0 {
		p.Fatalf("%s\nthe call has not waited for the holder", c.description)
	}
}

func (p *pair) contestLock(name []byte) {
	p.send(lockAcquire, &lock.LockRequest{Name: name, Lease: unknownLease})
	held := &lock.UnlockRequest{Key: binary(p.send(lockAcquire, &lock.LockRequest{Name: name, Lease: holder}), "key")}
	waiting := p.start(p.route(), lockAcquire, &lock.LockRequest{Name: name, Lease: waiter})
	p.awaitWaiters(name, 1)
	p.send(lockAcquire, &lock.LockRequest{Name: name, Lease: holder})
	p.send(lockRelease, &lock.UnlockRequest{Key: sometimes(&p.generator, 2, []byte("no lock"))})
	p.checkWaits(waiting)
	switch p.IntN(3) {
	case 0:
		p.send(leaseRevoke, &pb.LeaseRevokeRequest{ID: holder})
	case 1:
		p.send(leaseRevoke, &pb.LeaseRevokeRequest{ID: waiter})
	}
	p.send(lockRelease, held)
	p.finish(waiting)
}

func (p *pair) contestElection(name []byte) {
	current := &election.LeaderRequest{Name: name}
	p.send(leader, current)
	p.send(campaign, &election.CampaignRequest{Name: name, Lease: unknownLease})
	won := child(p.send(campaign, &election.CampaignRequest{Name: name, Lease: holder, Value: p.value()}), "leader")
	first := &election.LeaderKey{Name: name, Key: binary(won, "key"), Rev: number(won, "rev"), Lease: holder}
	observer := p.start(p.route(), observe, current)
	defer observer.close()
	p.next(observer)
	waiting := p.start(p.route(), campaign, &election.CampaignRequest{Name: name, Lease: waiter, Value: p.value()})
	p.awaitWaiters(name, 1)
	if p.oneIn(2) {
		p.send(proclaim, &election.ProclaimRequest{Leader: first, Value: p.value()})
	} else {
		p.send(campaign, &election.CampaignRequest{Name: name, Lease: holder, Value: []byte("again")})
	}
	p.next(observer)
	wrong := sometimes(&p.generator, 2, &election.LeaderKey{Name: name, Key: first.Key, Rev: first.Rev + 1, Lease: holder})
	p.send(proclaim, &election.ProclaimRequest{Leader: wrong})
	p.send(resign, &election.ResignRequest{Leader: wrong})
	p.send(leader, current)
	p.checkWaits(waiting)
	if p.oneIn(2) {
		p.send(leaseRevoke, &pb.LeaseRevokeRequest{ID: holder})
	}
	p.send(resign, &election.ResignRequest{Leader: first})
	p.finish(waiting)
	p.next(observer)
	p.send(proclaim, &election.ProclaimRequest{Leader: first})
	p.send(leader, current)
}
