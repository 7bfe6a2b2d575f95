package annulus

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// errOtherStore is the reason why an address has not processed a request.
var errOtherStore = errors.New("the address leads to another store or server")

// attempts are the requests of one operation. They go in rounds: each round tries each address once.
type attempts struct {
	route
	sender *sender
	pause  pause
	// doubt is the first reason why a write may have been applied.
	doubt error
	// failure is the last failure of the store.
	failure error
	// hasReached is whether a request of this round has reached a member.
	hasReached bool
	// handshake is the rejected TLS handshake of a given endpoint in this round, if there was one.
	handshake error
}

func (s *sender) newAttempts(key string) attempts {
	return attempts{route: s.servers.newRoute(key), sender: s}
}

// begin selects the address of the next request, and returns the times of that request.
func (a *attempts) begin(op *operation, budget budget) limits {
	a.choose()
	return budget.limits(op, a.servers.hasAlternative(a.target.address))
}

// send sends the next request, and returns the reason if it failed.
func (a *attempts) send(ctx context.Context, op *operation, budget budget) (*response, verdict, error) {
	limits := a.begin(op, budget)
	answer, err := a.sender.send(ctx, op, a.target, limits)
	verdict, reason := a.record(ctx, op, answer, err)
	return answer, verdict, reason
}

// record classifies the result of a request, and keeps what it shows about the members.
func (a *attempts) record(ctx context.Context, op *operation, answer *response, err error) (verdict, error) {
	lost, isLearned := asLost(err), a.isLeader && answer != nil && answer.isLearned
	switch {
	case isLearned:
	case lost != nil:
		a.recordLoss(ctx, op, lost)
	case a.isMisdirected(ctx, op, answer):
		a.reject()
		err = &lostRequest{reason: errOtherStore}
	case a.isLeader && answer.header.Get("Annulus-Leader") == "":
		// The ring already has this leader, so the key needs no second hash.
		a.sender.learn(a.target.address, "", answer)
	default:
		a.sender.learn(a.target.address, op.key, answer)
	}
	if !isLearned {
		a.sender.probeAfter(a.target.address, answer)
	}
	if isNotPrimary(answer) {
		a.servers.noteNotPrimary()
		// Behind a load balancer, open connections stay with the old store.
		a.sender.transport().CloseIdleConnections()
	}
	verdict, reason := op.judge(answer, err)
	a.hasReached = a.hasReached || verdict != unsent
	if verdict == done || verdict == refused {
		return verdict, reason
	}
	reason = fmt.Errorf("%s: %w", a.target.address, reason)
	if verdict == unknown && op.effect != reading && a.doubt == nil {
		a.doubt = reason
	}
	if lost != nil && lost.isRejected && a.target.isGiven {
		a.handshake = reason
	}
	return verdict, reason
}

// isNotPrimary reports whether only another store can serve a request. The response can be nil.
func isNotPrimary(answer *response) bool {
	if answer == nil || answer.status != http.StatusServiceUnavailable {
		return false
	}
	name := answer.problem().name()
	return name == "not-primary" || name == "standby"
}

func (a *attempts) recordLoss(ctx context.Context, op *operation, lost *lostRequest) {
	switch {
	case ctx.Err() != nil:
		// Otherwise calls with short deadlines would never leave a frozen member.
		if a.sender.session.current().Err() == nil && a.servers.hasAlternative(a.target.address) {
			a.sender.checkHealth(a.target.address)
		}
	case op.wait >= askAgain && lost.reason == errNoResponse && lost.sent:
		// The client has ended a long wait in order to repeat it.
	case lost.isRejected && !a.target.isGiven:
		a.reject()
	default:
		a.servers.noteFailure(a.target.address, lost.isSilent)
	}
}

// isMisdirected reports whether a response is not from the store of the ring. A member checks credentials before the id of its store, so a
// discovered address that denies access must prove itself again.
func (a *attempts) isMisdirected(ctx context.Context, op *operation, answer *response) bool {
	switch {
	case answer.status == http.StatusMisdirectedRequest:
		return a.target.cluster != ""
	case a.target.isGiven || answer.status < 400 || answer.status >= 500:
		return false
	case epochOf(answer) == 0:
		return true
	}
	return refusal(op.title, answer).Kind == ErrAccessDenied && !a.sender.belongsToStore(ctx, a.target)
}

// advance leaves the address of a failed request, and reports whether that has ended a round. It fails if no request of the round has reached
// a member, and a given endpoint has rejected the TLS handshake.
func (a *attempts) advance(op *operation) (isRoundOver bool, err error) {
	a.sender.refreshAfterFailure()
	if a.leave(); a.hasUntried() {
		return false, nil
	}
	if a.handshake != nil && !a.hasReached {
		err = (&Error{Operation: op.title, Kind: ErrAccessDenied, Detail: a.handshake.Error()}).after(a.doubt)
	}
	a.startRound()
	return true, err
}

func (a *attempts) startRound() {
	a.tried, a.hasReached, a.handshake = nil, false, nil
}

// backOff is like advance, and returns the time to wait before the next request.
func (a *attempts) backOff(ctx context.Context, op *operation, answer *response, verdict verdict) (time.Duration, error) {
	if ctx.Err() != nil {
		return 0, nil
	}
	isRoundOver, err := a.advance(op)
	if !isRoundOver && (verdict == unsent || verdict == unknown) {
		return 0, err
	}
	return a.pause.next(answer), err
}
