package annulus

import (
	"sync/atomic"
	"time"
)

// offsetAge is how long recentNow uses one reading of now.
const offsetAge = time.Millisecond

// offset is the difference between now and awake. It is valid until a time of the clock awake.
var offset struct{ value, validUntil atomic.Int64 }

// start is the moment from which awake counts.
var start = time.Now()

// awake returns the time for which the machine has been running since the program started.
func awake() time.Duration {
	return time.Since(start)
}

// recentNow is like now, but usually needs no system call. Just after a suspension it can be too early, so an age that counts from it is never
// too low.
func recentNow() time.Duration {
	if current := awake(); int64(current) < offset.validUntil.Load() {
		return current + time.Duration(offset.value.Load())
	}
	exact, current := now(), awake()
	offset.value.Store(int64(exact - current))
	offset.validUntil.Store(int64(current + offsetAge))
	return exact
}
