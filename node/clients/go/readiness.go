package annulus

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"
)

// A member with a hung disk passes health checks, but cannot serve. It is unready while its /readyz returns 503, and that of another address
// returns 200. Operations leave it and avoid it. If no member is ready, nothing changes.

const (
	// probePause is the shortest time between two probes of one member.
	probePause = 500 * time.Millisecond
	// comparedAddresses limits the other addresses that one probe asks.
	comparedAddresses = 3
)

var errUnready = errors.New("no response, and the member is not ready")

// readiness is the state of the probes of an address.
type readiness struct {
	isUnready, isProbing bool
	probed               time.Time
}

// isUnready returns the result of the last probe.
func (s *servers) isUnready(address string) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.state(address).isUnready
}

// probeAfter probes the member of a failed response, and the unready members, which may have recovered. Without a ring, operations leave
// an address after one failure anyway. The response can be nil.
func (s *sender) probeAfter(address string, answer *response) {
	s.servers.mutex.Lock()
	defer s.servers.mutex.Unlock()
	if s.servers.ring != nil && answer != nil && (answer.status == http.StatusServiceUnavailable || answer.status == http.StatusGatewayTimeout) {
		s.startProbe(address)
	}
	for other, state := range s.servers.states {
		if state.isUnready {
			s.startProbe(other)
		}
	}
}

// startProbe needs the mutex.
func (s *sender) startProbe(address string) {
	state := s.servers.state(address)
	if state.isProbing || time.Since(state.probed) < probePause {
		return
	}
	others := slices.DeleteFunc(s.servers.usable(), func(other string) bool { return other == address || s.servers.rank(other) == rankSilent })
	if len(others) == 0 {
		state.isUnready = false
		return
	}
	state.isProbing = true
	go func() {
		isReady := func(other string) bool { return s.readinessStatus(other) == http.StatusOK }
		compared := others[:min(len(others), comparedAddresses)]
		isUnready := s.readinessStatus(address) == http.StatusServiceUnavailable && slices.ContainsFunc(compared, isReady)
		s.servers.mutex.Lock()
		defer s.servers.mutex.Unlock()
		state.readiness = readiness{isUnready: isUnready, probed: time.Now()}
	}()
}

// readinessStatus returns 0 if there is no response.
func (s *sender) readinessStatus(address string) int {
	op := &operation{method: http.MethodGet, path: "/readyz", isBackground: true}
	answer, err := s.send(context.Background(), op, target{address: address}, limits{silence: checkTimeout})
	if err != nil {
		return 0
	}
	return answer.status
}
