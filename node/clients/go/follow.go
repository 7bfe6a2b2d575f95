package annulus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"
)

const (
	// burstPause is the time between two listings while changes continue.
	burstPause = 50 * time.Millisecond
	// watchAgain is the time before the next try to start a watch.
	watchAgain = 5 * time.Second
)

// Follow returns all keys that begin with the prefix: first as they are now, then after each change. If several changes happen in a short time,
// it returns the last state. Each state is a snapshot.
//
// A watch reports the changes. Only while the store serves no watch, Follow polls after each interval. After the first state, it waits while the
// store is unavailable. It ends with an error, which is that of the context if that has ended. [Client.Watch] returns every change.
//
//	for items, err := range store.Follow(ctx, "settings/", time.Second) {
func (c *Client) Follow(ctx context.Context, prefix string, interval time.Duration) iter.Seq2[map[string]Item, error] {
	return func(yield func(map[string]Item, error) bool) {
		title := fmt.Sprintf("follow %q", prefix)
		if err := cmp.Or(c.sender.checkCall(ctx, title), checkNotNegative(title, "interval", interval)); err != nil {
			yield(nil, err)
			return
		}
		ctx, cancel := c.sender.session.bind(ctx, 0)
		defer cancel(nil)
		f := &follower{client: c, title: title, prefix: prefix, interval: interval, changed: make(chan struct{}, 1)}
		var err error
		if f.known, err = c.refresh(ctx, prefix, nil); err != nil {
			yield(nil, err)
			return
		}
		go f.watch(ctx)
		for yield(f.known.items(), nil) {
			if err := f.awaitNewState(ctx); err != nil {
				yield(nil, err)
				return
			}
		}
	}
}

// follower uses a watch only as the trigger for a listing, because the events of a transaction or a reset arrive one by one. A goroutine reads
// the watch, so that a slow program does not delay it.
type follower struct {
	client        *Client
	title, prefix string
	interval      time.Duration
	known         listing
	listed        time.Time

	// changed has a value if a listing is due.
	changed chan struct{}
	// trustedUntil is the time until which the watch counts as working, by the clock of awake.
	trustedUntil atomic.Int64
	// isReplaced is whether another store may have different values with the same versions.
	isReplaced atomic.Bool
}

// awaitNewState lists the keys after each trigger, until they differ from the known ones.
func (f *follower) awaitNewState(ctx context.Context) error {
	for f.awaitTrigger(ctx) == nil {
		known := f.known
		if f.isReplaced.Swap(false) {
			known = nil
		}
		f.listed = time.Now()
		fresh, err := f.client.refresh(ctx, f.prefix, known)
		for ; ctx.Err() == nil && errors.Is(err, ErrUnavailable); fresh, err = f.client.refresh(ctx, f.prefix, known) {
			// If the context ends now, the next request reports that.
			_ = sleep(ctx, longestPause)
		}
		if err != nil {
			return err
		}
		isNew := known == nil || fresh.differs(known)
		if f.known = fresh; isNew {
			return nil
		}
	}
	return interruption(ctx, f.title)
}

// awaitTrigger waits for a change, or for the interval if the watch does not work.
func (f *follower) awaitTrigger(ctx context.Context) error {
	trusted := func() time.Duration { return time.Duration(f.trustedUntil.Load()) - awake() }
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-f.changed:
			return sleep(ctx, min(f.interval, time.Until(f.listed.Add(burstPause))))
		case <-time.After(max(f.interval, trusted())):
			if trusted() <= 0 {
				return nil
			}
		}
	}
}

// watch runs until the context ends. It needs to report no errors, because the listings have the same ones.
func (f *follower) watch(ctx context.Context) {
	for ctx.Err() == nil {
		if watch, err := f.client.Watch(ctx, Prefix(f.prefix)); err == nil {
			// This listing finds the changes from before the start of the watch.
			f.trigger()
			f.read(watch)
			f.trustedUntil.Store(0)
			f.trigger()
		}
		_ = sleep(ctx, watchAgain)
	}
}

func (f *follower) read(watch *Watch) {
	for event, err := watch.Next(); err == nil; event, err = watch.Next() {
		f.trustedUntil.Store(int64(awake() + silenceLimit))
		if reset, isReset := event.(*ResetEvent); isReset && reset.Reason == "other-store" {
			f.isReplaced.Store(true)
		}
		if _, isProgress := event.(*ProgressEvent); !isProgress {
			f.trigger()
		}
	}
}

func (f *follower) trigger() {
	select {
	case f.changed <- struct{}{}:
	default:
	}
}

// listing has all pages of a prefix.
type listing []*page

func (l listing) items() map[string]Item {
	items := make(map[string]Item)
	for _, page := range l {
		for _, item := range page.items {
			items[item.Key] = item
		}
	}
	return items
}

// differs reports whether a key was added, changed or removed.
func (l listing) differs(other listing) bool {
	items, others := l.items(), other.items()
	for key, item := range items {
		if old, found := others[key]; !found || old.Version != item.Version {
			return true
		}
	}
	return len(items) != len(others)
}

// refresh requests the pages that have changed.
func (c *Client) refresh(ctx context.Context, prefix string, known listing) (listing, error) {
	fresh := listing{}
	for cursor := ""; ; {
		query := ""
		if cursor != "" {
			query = "&cursor=" + escape(cursor, "")
		}
		var old *page
		if len(fresh) < len(known) {
			old = known[len(fresh)]
		}
		next, err := c.page(ctx, selection{prefix: prefix, values: true}, query, old)
		if err != nil {
			return nil, err
		}
		fresh = append(fresh, next)
		if next.cursor == "" {
			return fresh, nil
		}
		cursor = next.cursor
	}
}
