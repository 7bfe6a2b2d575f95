package annulus

import (
	"cmp"
	"math"
	"strings"
	"time"
	"unicode/utf8"
)

// Forever is an unlimited ttl or wait.
const Forever time.Duration = math.MaxInt64

// PutOption is an option of [Client.Put] and [Lock.Put].
type PutOption interface{ setPut(*putOptions) }

// ExpiryOption is an option of [Client.Put] and [Transaction.Put].
type ExpiryOption interface {
	PutOption
	setExpiry(*expiry)
}

// DeleteOption is an option of [Client.Delete] and [Lock.Delete].
type DeleteOption interface{ setDelete(*condition) }

// LockOption is an option of [Client.Lock].
type LockOption interface{ setLock(*lockOptions) }

// ScanOption is an option of [Client.Scan] and [Client.Keys].
type ScanOption interface{ setScan(*scanOptions) }

// WatchOption is an option of [Client.Watch].
type WatchOption interface{ setWatch(*watchOptions) }

// expiry is when a key expires after a write. The zero value means never.
type expiry struct {
	hasTTL bool
	ttl    time.Duration
	keep   bool
	// hasChoice is whether the option TTL was used, also with Forever.
	hasChoice bool
}

// check rejects a ttl that is not positive, because its meaning would differ between operations.
func (e *expiry) check(title string) error {
	if e.keep && e.hasChoice {
		return invalid(title, "TTL and KeepTTL contradict each other; use only one of them")
	}
	if e.hasTTL {
		return checkPositive(title, "ttl", e.ttl)
	}
	return nil
}

// condition is the version that a key must have.
type condition struct {
	isSet   bool
	version uint64
	// isContradictory is whether the options require different versions.
	isContradictory bool
}

func (c *condition) check(title string) error {
	if c.isContradictory {
		return invalid(title, "the conditions contradict each other; use only one IfVersion or IfAbsent")
	}
	return nil
}

type putOptions struct {
	expiry
	condition
}

type lockOptions struct {
	ttl, wait          time.Duration
	owner, description string
	isShared           bool
}

func (o *lockOptions) check(title string) error {
	if !utf8.ValidString(o.owner) || !utf8.ValidString(o.description) {
		return invalid(title, "the owner or the description is not UTF-8; pass text")
	}
	return cmp.Or(checkName(title, "owner", o.owner), checkPositive(title, "ttl", o.ttl), checkNotNegative(title, "wait", o.wait))
}

type scanOptions struct {
	start string
	// id receives the id of the first page, if wantsID is set.
	id      *string
	wantsID bool
	isLoose bool
}

func (o *scanOptions) check(title string) error {
	if o.wantsID && o.id == nil {
		return invalid(title, "the argument of ListingID is nil; pass the address of a string")
	}
	return nil
}

type watchOptions struct {
	// targets are the query parameters that name keys and locks.
	targets                  []string
	values, current, hasFrom bool
	from                     string
	// hasEmptyName is whether the option Key or LockName has an empty argument.
	hasEmptyName bool
}

func (o *watchOptions) check(title string) error {
	if o.hasEmptyName {
		return invalid(title, "the argument of Key or LockName is empty; use Prefix or LockPrefix to watch all keys or locks")
	}
	if o.hasFrom && !isHeaderText(o.from) && (o.from != "" || !o.current) {
		return invalid(title, "the id %q is not from an event or a listing; use Current to start without an id", o.from)
	}
	return nil
}

type ttlOption time.Duration

func (o ttlOption) setExpiry(e *expiry) {
	e.hasChoice, e.hasTTL, e.ttl = true, o != ttlOption(Forever), time.Duration(o)
}
func (o ttlOption) setPut(p *putOptions)    { o.setExpiry(&p.expiry) }
func (o ttlOption) setLock(lo *lockOptions) { lo.ttl = time.Duration(o) }

type keepTTL struct{}

func (o keepTTL) setExpiry(e *expiry)  { e.keep = true }
func (o keepTTL) setPut(p *putOptions) { o.setExpiry(&p.expiry) }

type versionOption uint64

func (o versionOption) setDelete(c *condition) {
	c.isContradictory = c.isContradictory || c.isSet && c.version != uint64(o)
	c.isSet, c.version = true, uint64(o)
}
func (o versionOption) setPut(p *putOptions) { o.setDelete(&p.condition) }

type lockOption func(*lockOptions)

func (o lockOption) setLock(lo *lockOptions) { o(lo) }

type startOption string

func (o startOption) setScan(so *scanOptions) { so.start = string(o) }

type noSnapshotOption struct{}

func (noSnapshotOption) setScan(so *scanOptions) { so.isLoose = true }

type listingIDOption struct{ id *string }

func (o listingIDOption) setScan(so *scanOptions) { so.id, so.wantsID = o.id, true }

type watchOption func(*watchOptions)

func (o watchOption) setWatch(wo *watchOptions) { o(wo) }

func watchTarget(parameter, name string) WatchOption {
	return watchOption(func(o *watchOptions) {
		o.targets = append(o.targets, parameter+"="+escape(name, "/"))
		o.hasEmptyName = o.hasEmptyName || name == "" && !strings.HasSuffix(parameter, "prefix")
	})
}

// TTL makes a key expire after this time, which is at least 1 ms. Without it, a key that is written does not expire.
//
// For a lock it is the lease, from 500 ms to 24 h (10 s): the time after which other clients get the lock if this program has ended or
// is frozen.
func TTL(ttl time.Duration) interface {
	ExpiryOption
	LockOption
} {
	return ttlOption(ttl)
}

// KeepTTL leaves the expiry time of a key as it is.
func KeepTTL() ExpiryOption { return keepTTL{} }

// IfVersion writes only if the key has this version. Version 0 means that the key does not exist.
func IfVersion(version uint64) interface {
	PutOption
	DeleteOption
} {
	return versionOption(version)
}

// IfAbsent writes only if the key does not exist.
func IfAbsent() PutOption { return versionOption(0) }

// Wait sets how long to wait for a lock that another client holds. The default is 0. With [Forever], only the context ends the wait.
func Wait(wait time.Duration) LockOption {
	return lockOption(func(o *lockOptions) { o.wait = wait })
}

// Owner sets the human-readable name of the holder, 1 to 255 bytes. The default is the host name and the process id.
func Owner(owner string) LockOption {
	return lockOption(func(o *lockOptions) { o.owner = owner })
}

// Description sets a human-readable purpose of the lock, up to 255 bytes.
func Description(description string) LockOption {
	return lockOption(func(o *lockOptions) { o.description = description })
}

// Shared allows other clients to hold the lock at the same time if they use this option, too.
func Shared() LockOption {
	return lockOption(func(o *lockOptions) { o.isShared = true })
}

// Start begins a scan at this key, or at the next one if it does not exist.
func Start(key string) ScanOption { return startOption(key) }

// NoSnapshot makes each request of a scan read at its own time. The scan can then show a part of a transaction, and can pause for any time.
func NoSnapshot() ScanOption { return noSnapshotOption{} }

// ListingID makes a scan write the id of its first page to id, also if there are no keys. A watch that starts [From] this id receives every
// later change. If the scan has several pages, the watch can repeat changes that the scan has already returned.
func ListingID(id *string) ScanOption { return listingIDOption{id} }

// Prefix watches the keys that begin with the prefix.
func Prefix(prefix string) WatchOption { return watchTarget("prefix", prefix) }

// Key watches one key.
func Key(key string) WatchOption { return watchTarget("key", key) }

// LockName watches the holders of one lock.
func LockName(name string) WatchOption { return watchTarget("locks", name) }

// LockPrefix watches the holders of the locks whose names begin with the prefix.
func LockPrefix(prefix string) WatchOption { return watchTarget("lock_prefix", prefix) }

// Values includes the value in each [PutEvent].
func Values() WatchOption {
	return watchOption(func(o *watchOptions) { o.values = true })
}

// Current starts a watch with a [ResetEvent] and the current state. It has no effect if [From] has an id.
func Current() WatchOption {
	return watchOption(func(o *watchOptions) { o.current = true })
}

// From starts a watch after the id of an [Event] or of a scan (see [ListingID]). An empty id is allowed only together with [Current], so that
// a missing id cannot hide changes.
func From(id string) WatchOption {
	return watchOption(func(o *watchOptions) { o.from, o.hasFrom = id, true })
}
