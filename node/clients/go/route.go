package annulus

import (
	"cmp"
	"slices"
)

// target is the receiver of a request.
type target struct {
	address string
	isGiven bool
	// cluster is the id of the store that the address must belong to, or empty.
	cluster    string
	hasBatches bool
}

// route selects the addresses for the requests of one operation: the leader of its key, the other replicas, and then all addresses in turn.
// Addresses that have failed come last.
type route struct {
	servers *servers
	key     string
	// number is the position in the endless repetition of all usable addresses.
	number int64
	// tried has the addresses that have failed in this round.
	tried  []string
	target target
	// isInTurn is whether number has selected the target.
	isInTurn bool
	// isLeader is whether the target was chosen as the healthy leader of the key.
	isLeader bool
	// staysAtTarget is whether the target has another store now, which gets the next request.
	staysAtTarget bool
}

func (s *servers) newRoute(key string) route {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return route{servers: s, key: key, number: s.current}
}

// choose selects the target of the next request.
func (r *route) choose() {
	s := r.servers
	s.mutex.Lock()
	defer s.mutex.Unlock()
	r.isLeader = false
	if r.staysAtTarget && r.target.isGiven {
		r.staysAtTarget, r.target = false, s.target(r.target.address)
		return
	}
	replicas := s.ring.replicasOf(r.key)
	// The rest of the function has the same result in this usual case, but needs several allocations.
	if len(r.tried) == 0 && len(replicas) > 0 && s.isUsable(replicas[0]) && s.rank(replicas[0]) == rankHealthy {
		r.target, r.isInTurn, r.isLeader = s.target(replicas[0]), false, true
		return
	}
	usable := s.usable()
	untried := r.untried(usable)
	if len(untried) == 0 {
		// Other operations have changed the states of the addresses.
		r.tried = nil
		untried = r.untried(usable)
	}
	inTurn := rotated(usable, int(r.number%int64(len(usable))))
	candidates := slices.DeleteFunc(slices.Concat(replicas, inTurn), func(address string) bool { return !slices.Contains(untried, address) })
	best := slices.MinFunc(candidates, func(a, b string) int { return cmp.Compare(s.rank(a), s.rank(b)) })
	r.target, r.isInTurn = s.target(best), !slices.Contains(replicas, best)
	if r.isInTurn {
		r.number += int64(slices.Index(inTurn, best))
	}
}

// untried returns the rest of the round. It has silent addresses only if all addresses are silent. It needs the mutex.
func (r *route) untried(usable []string) []string {
	worthwhile := slices.DeleteFunc(slices.Clone(usable), func(address string) bool { return r.servers.rank(address) == rankSilent })
	if len(worthwhile) == 0 {
		worthwhile = slices.Clone(usable)
	}
	return slices.DeleteFunc(worthwhile, func(address string) bool { return slices.Contains(r.tried, address) })
}

func (r *route) hasUntried() bool {
	r.servers.mutex.Lock()
	defer r.servers.mutex.Unlock()
	return r.staysAtTarget || len(r.untried(r.servers.usable())) > 0
}

// leave ends the use of the target in this round. If it was in turn, later operations start at the next address.
func (r *route) leave() {
	if r.staysAtTarget {
		return
	}
	r.tried = append(r.tried, r.target.address)
	if r.isInTurn {
		r.number++
		r.servers.mutex.Lock()
		defer r.servers.mutex.Unlock()
		r.servers.current = max(r.servers.current, r.number)
	}
}

// reject handles a target that does not lead to the store of the ring. The client follows a given endpoint to its new store, unless it has
// chosen the endpoint only because of the old ring.
func (r *route) reject() {
	s := r.servers
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if r.target.isGiven && (r.isInTurn || r.target.address == s.hosts[s.mainEndpoint()]) {
		r.staysAtTarget = true
		if s.ring != nil && s.ring.cluster == r.target.cluster {
			s.setRing(nil)
		}
		return
	}
	state := s.state(r.target.address)
	state.isProven, state.hasFailed = false, true
}

// rotated returns the addresses from an index to the end, and then those before it.
func rotated(addresses []string, first int) []string {
	return slices.Concat(addresses[first:], addresses[:first])
}
