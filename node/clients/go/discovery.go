package annulus

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"
	"time"
)

// Discovery fetches the ring, and tests the addresses in it. It runs in the background, so it never delays or fails an operation. Only
// operations start it, so an idle client sends nothing.

const (
	// refreshInterval is the shortest time between two fetches of the ring.
	refreshInterval = time.Second
	// ringAge is the age at which a client in use fetches the ring again. That also finds members that have recovered, and an endpoint that
	// has another store.
	ringAge = 5 * time.Second
	// ringTimeout is the longest silence of an address that is asked for the ring.
	ringTimeout = 3 * time.Second
)

// refreshState makes sure that only one fetch runs at a time.
type refreshState struct {
	// isPossible is whether a response has come from a member of a store.
	isPossible             bool
	isRequested, isRunning bool
	// source is the address that has reported a newer epoch, or empty.
	source string
	began  time.Time
	// attempted is closed after the first fetch of the running goroutine.
	attempted chan struct{}
}

// learn keeps what a response shows about the store.
func (s *sender) learn(address, key string, answer *response) {
	servers, epoch := s.servers, epochOf(answer)
	servers.noteResponse(address)
	if epoch == 0 || answer.status == http.StatusUnauthorized {
		return
	}
	servers.mutex.Lock()
	defer servers.mutex.Unlock()
	servers.refresh.isPossible = true
	servers.ring.noteLeader(key, address, answer)
	switch {
	case servers.ring == nil && servers.refresh.isRunning:
	case servers.ring == nil || epoch > servers.ring.epoch:
		servers.refresh.source = address
		s.requestRefresh()
	case time.Since(servers.refresh.began) > ringAge:
		s.requestRefresh()
	}
}

func (s *sender) refreshAfterFailure() {
	s.servers.mutex.Lock()
	defer s.servers.mutex.Unlock()
	if s.servers.refresh.isPossible {
		s.requestRefresh()
	}
}

// findMembers fetches the first ring without waiting for a response, which can take long if the request is in the queue of a lock.
func (s *sender) findMembers() {
	s.servers.mutex.Lock()
	defer s.servers.mutex.Unlock()
	if s.servers.ring == nil && time.Since(s.servers.refresh.began) > ringAge {
		s.requestRefresh()
	}
}

// awaitMembers is like findMembers, but waits up to refreshInterval for the ring.
func (s *sender) awaitMembers(ctx context.Context) {
	s.findMembers()
	s.servers.mutex.Lock()
	attempted, isAwaited := s.servers.refresh.attempted, s.servers.ring == nil && s.servers.refresh.isRunning
	s.servers.mutex.Unlock()
	if isAwaited {
		select {
		case <-attempted:
		case <-ctx.Done():
		case <-time.After(refreshInterval):
		}
	}
}

// requestRefresh needs the mutex of the servers.
func (s *sender) requestRefresh() {
	refresh := &s.servers.refresh
	if !s.servers.discovers {
		return
	}
	refresh.isRequested = true
	if !refresh.isRunning {
		refresh.isRunning, refresh.attempted = true, make(chan struct{})
		go s.refreshWhileRequested(time.Until(refresh.began.Add(refreshInterval)), refresh.attempted)
	}
}

func (s *sender) refreshWhileRequested(wait time.Duration, attempted chan struct{}) {
	noteAttempt := sync.OnceFunc(func() { close(attempted) })
	defer noteAttempt()
	for ; ; wait = refreshInterval {
		ctx := s.session.current()
		if sleep(ctx, wait) == nil && ctx.Err() == nil {
			s.testAddresses(ctx)
			for _, source := range s.servers.beginRefresh() {
				if s.servers.install(source, s.fetchRing(ctx, target{address: source})) {
					break
				}
			}
			noteAttempt()
			s.testAddresses(ctx)
		}
		if s.servers.endRefresh(s.session.current().Err() != nil) {
			return
		}
	}
}

// beginRefresh returns the addresses to ask for the ring, in their order.
func (s *servers) beginRefresh() []string {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	sources := slices.Concat(rotated(s.hosts, s.mainEndpoint()), s.usable()[len(s.hosts):])
	if index := slices.Index(sources, s.refresh.source); index > 0 {
		sources = rotated(sources, index)
	}
	slices.SortStableFunc(sources, func(a, b string) int { return cmp.Compare(s.rank(a), s.rank(b)) })
	s.refresh.isRequested, s.refresh.source, s.refresh.began = false, "", time.Now()
	return sources
}

// endRefresh reports whether the goroutine of the refresh must end.
func (s *servers) endRefresh(isClosed bool) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.refresh.isRunning = s.refresh.isRequested && !isClosed
	return !s.refresh.isRunning
}

// install keeps a fetched ring unless it is outdated, and reports whether the fetch has succeeded. Only a given endpoint can change the store.
func (s *servers) install(source string, fetched *ring) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if fetched == nil {
		return false
	}
	isSameStore := s.ring != nil && s.ring.cluster == fetched.cluster
	if !s.isGiven(source) && (!isSameStore || fetched.isRelayed) {
		return false
	}
	if !isSameStore || fetched.epoch >= s.ring.epoch {
		s.setRing(fetched)
	}
	s.refresh.isPossible = true
	return true
}

// fetchRing returns nil if the address does not return a ring.
func (s *sender) fetchRing(ctx context.Context, from target) *ring {
	answer, err := s.send(ctx, &operation{method: http.MethodGet, path: "/v1/ring", isBackground: true}, from, limits{silence: ringTimeout})
	if err != nil {
		return nil
	}
	return readRing(answer)
}

// belongsToStore reports whether the target is a member of the store that it should belong to.
func (s *sender) belongsToStore(ctx context.Context, to target) bool {
	fetched := s.fetchRing(ctx, to)
	return fetched != nil && fetched.cluster == to.cluster && !fetched.isRelayed
}

// testAddresses starts a proof for each new address, and a health check for each one that has failed.
func (s *sender) testAddresses(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	s.servers.mutex.Lock()
	defer s.servers.mutex.Unlock()
	for _, address := range s.servers.discovered() {
		if state := s.servers.state(address); !state.isProven && !state.isProving {
			state.isProving = true
			go s.prove(ctx, s.servers.target(address), state)
		}
	}
	for _, address := range s.servers.usable() {
		if s.servers.state(address).hasFailed {
			go s.checkHealth(address)
		}
	}
}

// prove writes its result to the state. If the ring has changed its store in the meantime, that state is no longer in use.
func (s *sender) prove(ctx context.Context, to target, state *addressState) {
	isProven := s.belongsToStore(ctx, to)
	s.servers.mutex.Lock()
	defer s.servers.mutex.Unlock()
	state.isProving, state.isProven, state.hasFailed = false, isProven, !isProven
}
