package annulus

import (
	"context"
	"math/rand/v2"
	"strconv"
	"time"
)

const (
	// attemptShare divides an operation's time to get the store's time for one request, so that there is time for retries.
	attemptShare = 4
	// shortestAttempt and longestAttempt bound that share.
	shortestAttempt = 250 * time.Millisecond
	longestAttempt  = 15 * time.Second
	// slowResponse is how late the response of a live member may be. After that, the connection is probably broken.
	slowResponse = 5 * time.Second
	// slowestUpload is the speed of a slow line, in bytes per second.
	slowestUpload = 32 << 10
	// leastShare divides an operation's time to get the minimum time for another request. With less, the response would be too late.
	leastShare = 20
	// firstPause and longestPause bound the backoff between rounds, which doubles each time.
	firstPause   = 10 * time.Millisecond
	longestPause = 500 * time.Millisecond
	// endless replaces longer times such as Forever, so that sums do not overflow.
	endless = Forever / 4
)

// budget is the time of an operation with all of its requests.
type budget struct {
	// total is the time that the requests share.
	total    time.Duration
	deadline time.Time
	// isCallers is whether the deadline is that of the caller's context.
	isCallers bool
}

// newBudget starts the time of an operation that may spend wait in a queue. The deadline of the context can make it shorter.
func newBudget(ctx context.Context, timeout, wait time.Duration) budget {
	own := time.Now().Add(timeout + wait)
	if deadline, isSet := ctx.Deadline(); isSet && deadline.Before(own) {
		return budget{total: min(timeout, time.Until(deadline)), deadline: deadline, isCallers: true}
	}
	return budget{total: timeout, deadline: own}
}

// limits are the times of one request.
type limits struct {
	// store is the time that the store may spend.
	store time.Duration
	// silence is the longest time without a byte of the response.
	silence time.Duration
}

// share returns the time in which a healthy member responds to one request.
func (b budget) share() time.Duration {
	return min(max(b.total/attemptShare, shortestAttempt), longestAttempt)
}

// limits returns the times of the next request. If the budget is too short for a health check, a slow member is left like a frozen one.
func (b budget) limits(op *operation, hasAlternative bool) limits {
	left := time.Until(b.deadline)
	silence := b.share() + op.wait + time.Duration(len(op.body))*time.Second/slowestUpload
	if isHurried := op.isUrgent || hasAlternative && b.total < 2*frozenAfter; !isHurried {
		silence += slowResponse
	}
	if !b.isCallers {
		silence = min(silence, left)
	}
	// The store has a little less time, so that its response arrives.
	store := min(b.share(), left)
	return limits{store: max(store-min(store/5, 500*time.Millisecond), time.Millisecond), silence: silence}
}

// rest waits before the next request, and reports whether there is time for it. If the caller's deadline leaves no time, rest waits for the end
// of the context, so that the error of the operation and the context agree.
func (b budget) rest(ctx context.Context, wait time.Duration) bool {
	if time.Until(b.deadline)-wait >= max(b.total/leastShare, 0) {
		return sleep(ctx, wait) == nil && ctx.Err() == nil
	}
	if b.isCallers {
		<-ctx.Done()
	}
	return false
}

// pause is the backoff between rounds of attempts.
type pause struct{ longest time.Duration }

// next returns the next backoff with jitter, or the store's Retry-After if that is longer.
func (p *pause) next(answer *response) time.Duration {
	p.longest = min(max(2*p.longest, firstPause), longestPause)
	jittered := p.longest/2 + rand.N(p.longest/2)
	if answer == nil {
		return jittered
	}
	seconds, err := strconv.ParseUint(answer.header.Get("Retry-After"), 10, 16)
	if err != nil {
		return jittered
	}
	return max(time.Duration(seconds)*time.Second, jittered)
}

// sleep waits. It fails if the context ends first.
func sleep(ctx context.Context, duration time.Duration) error {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
