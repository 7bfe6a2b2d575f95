package annulus

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// silentTime is how long the client avoids an address that did not respond in time.
const silentTime = 5 * time.Second

// servers are the addresses of a store: the given endpoints, and the addresses in the ring that have proved to lead to the same store.
type servers struct {
	// hosts are the given endpoints.
	hosts     []string
	discovers bool

	mutex sync.Mutex
	// current selects the address for requests without a leader. All of them use the same one until it fails.
	current int64
	states  map[string]*addressState
	// ring is nil before the first fetch, and after an endpoint has changed its store.
	ring    *ring
	refresh refreshState
	// givenOnlyUntil is the end of the time in which only the given endpoints get operations, or zero.
	givenOnlyUntil time.Time
}

// addressState is what the client knows about an address.
type addressState struct {
	// isProven is whether a discovered address has returned the ring of the store.
	isProven, isProving bool
	// hasFailed is whether the last request had no response.
	hasFailed              bool
	responded, silentUntil time.Time
	// check is closed at the end of the health check in progress. It is nil if there is none.
	check chan struct{}
	readiness
}

// givenOnlyTime is how long only the given endpoints get operations, after the store has reported that it is not the primary.
const givenOnlyTime = 3 * time.Second

// rank orders addresses by their last request. A lower rank is better.
type rank int

const (
	rankHealthy rank = iota
	rankFailed
	// rankSilent: another request would probably cost seconds.
	rankSilent
)

func newServers(hosts []string, discovers bool) *servers {
	return &servers{hosts: hosts, discovers: discovers, states: make(map[string]*addressState)}
}

// state needs the mutex.
func (s *servers) state(address string) *addressState {
	state := s.states[address]
	if state == nil {
		state = &addressState{}
		s.states[address] = state
	}
	return state
}

// rank needs the mutex.
func (s *servers) rank(address string) rank {
	switch state := s.state(address); {
	case state.isUnready:
		return rankSilent
	case !state.hasFailed:
		return rankHealthy
	case time.Now().Before(state.silentUntil):
		return rankSilent
	}
	return rankFailed
}

func (s *servers) isGiven(address string) bool { return slices.Contains(s.hosts, address) }

// discovered returns the addresses of the ring that are not given endpoints. It needs the mutex.
func (s *servers) discovered() []string {
	if s.ring == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.ring.addresses), s.isGiven)
}

// usable returns the addresses that may receive operations, with the given endpoints first. It needs the mutex.
func (s *servers) usable() []string {
	isUnproven := func(address string) bool { return !s.isUsable(address) }
	return slices.Concat(s.hosts, slices.DeleteFunc(s.discovered(), isUnproven))
}

// isUsable reports whether an endpoint or an address of the ring may receive operations. It needs the mutex.
func (s *servers) isUsable(address string) bool {
	return s.isGiven(address) || s.state(address).isProven && (s.givenOnlyUntil.IsZero() || time.Now().After(s.givenOnlyUntil))
}

// noteNotPrimary prefers the given endpoints, because they may soon lead to the next primary.
func (s *servers) noteNotPrimary() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.givenOnlyUntil = time.Now().Add(givenOnlyTime)
}

// target needs the mutex.
func (s *servers) target(address string) target {
	to := target{address: address, isGiven: s.isGiven(address), hasBatches: s.ring != nil && s.ring.hasBatches}
	if s.ring != nil && !s.ring.isRelayed {
		to.cluster = s.ring.cluster
	}
	return to
}

// mainEndpoint returns the index of the given endpoint that decides which store the client uses. It needs the mutex.
func (s *servers) mainEndpoint() int { return int(s.current % int64(len(s.hosts))) }

// hasAlternative reports whether another address is worth a try.
func (s *servers) hasAlternative(address string) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	isAlternative := func(other string) bool { return other != address && s.isUsable(other) && s.rank(other) != rankSilent }
	return slices.ContainsFunc(s.hosts, isAlternative) || s.ring != nil && slices.ContainsFunc(s.ring.addresses, isAlternative)
}

func (s *servers) hasFailed(address string) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.state(address).hasFailed
}

func (s *servers) noteResponse(address string) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	state := s.state(address)
	state.hasFailed, state.responded, state.silentUntil = false, time.Now(), time.Time{}
}

func (s *servers) noteFailure(address string, isSilent bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	state := s.state(address)
	state.hasFailed = true
	if isSilent {
		state.silentUntil = time.Now().Add(silentTime)
	}
}

// setRing replaces the ring, and forgets the addresses that the new one does not have for the same store. It needs the mutex.
func (s *servers) setRing(fresh *ring) {
	isSameStore := fresh != nil && s.ring != nil && fresh.cluster == s.ring.cluster
	maps.DeleteFunc(s.states, func(address string, _ *addressState) bool {
		return !s.isGiven(address) && !(isSameStore && slices.Contains(fresh.addresses, address))
	})
	s.ring = fresh
}
