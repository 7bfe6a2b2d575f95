package annulus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"time"
)

// pageKeys is the number of keys that one request returns at most.
const pageKeys = 1000

// page is a part of a listing.
type page struct {
	items []Item
	// cursor leads to the next page, if it is not empty.
	cursor string
	// tag changes when a key of the page is added, changed or removed.
	tag string
	// id is the position from which a watch receives all later changes.
	id string
}

// Scan returns the keys that begin with the prefix, in the order of their bytes, with their values. It requests more keys as needed, and the
// timeout applies to each request. Keys that change during the scan can have their old or new value. An error ends the scan.
//
//	for item, err := range store.Scan(ctx, "session/") {
func (c *Client) Scan(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[Item, error] {
	return c.items(ctx, prefix, true, options)
}

// Keys returns the keys that begin with the prefix without their values. Otherwise it is like [Client.Scan].
func (c *Client) Keys(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for item, err := range c.items(ctx, prefix, false, options) {
			if !yield(item.Key, err) {
				return
			}
		}
	}
}

// Follow returns all keys that begin with the prefix: first as they are now, then after each change.
//
// It polls the store after each interval, and the store sends the keys only if something was changed. If several changes happen between two
// requests, it returns the last state. After the first state, it waits while the store is unavailable. It ends with an error, which is that of
// the context if that has ended. [Client.Watch] returns every change, without polling.
//
//	for items, err := range store.Follow(ctx, "settings/", time.Second) {
func (c *Client) Follow(ctx context.Context, prefix string, interval time.Duration) iter.Seq2[map[string]Item, error] {
	return func(yield func(map[string]Item, error) bool) {
		var known listing
		for {
			fresh, err := c.refresh(ctx, prefix, known)
			switch isFirst := known == nil; {
			case err == nil:
				if (isFirst || fresh.differs(known)) && !yield(fresh.items(), nil) {
					return
				}
				known = fresh
			case isFirst || ctx.Err() != nil || !errors.Is(err, ErrUnavailable):
				yield(nil, err)
				return
			}
			// If the context ends now, the next request reports that.
			_ = sleep(ctx, interval)
		}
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
	byCursor, cursor := make(map[string]*page), ""
	for _, page := range known {
		byCursor[cursor], cursor = page, page.cursor
	}
	fresh := listing{}
	for cursor = ""; ; {
		query := ""
		if cursor != "" {
			query = "&cursor=" + escape(cursor, "")
		}
		next, err := c.page(ctx, prefix, true, query, byCursor[cursor])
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

func (c *Client) items(ctx context.Context, prefix string, values bool, options []ScanOption) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		var chosen scanOptions
		for _, option := range options {
			option.setScan(&chosen)
		}
		query := ""
		if chosen.start != "" {
			query = "&start=" + escape(chosen.start, "/")
		}
		for isFirst := true; ; isFirst = false {
			page, err := c.page(ctx, prefix, values, query, nil)
			if err != nil {
				yield(Item{}, err)
				return
			}
			if isFirst && chosen.id != nil {
				*chosen.id = page.id
			}
			for _, item := range page.items {
				if !yield(item, nil) {
					return
				}
			}
			if page.cursor == "" {
				return
			}
			query = "&cursor=" + escape(page.cursor, "")
		}
	}
}

// page requests a page. It returns the known one, if there is one, when nothing has changed.
func (c *Client) page(ctx context.Context, prefix string, values bool, query string, known *page) (*page, error) {
	op := &operation{title: fmt.Sprintf("scan %q", prefix), method: http.MethodGet, path: "/v1/kv"}
	op.query = fmt.Sprintf("prefix=%s&limit=%d&values=%t%s", escape(prefix, "/"), pageKeys, values, query)
	if known != nil && known.tag != "" {
		op.header = map[string]string{"If-None-Match": known.tag}
	}
	var read *page
	op.read = func(answer *response) (err error) {
		if answer.status == http.StatusNotModified && known != nil {
			read = known
			return nil
		}
		read, err = readPage(answer)
		return err
	}
	err := c.do(ctx, op)
	return read, err
}

func readPage(answer *response) (*page, error) {
	var wire struct {
		Items  []wireItem `json:"items"`
		Cursor string     `json:"cursor"`
		ID     string     `json:"id"`
	}
	if err := json.Unmarshal(answer.body, &wire); err != nil {
		return nil, err
	}
	if wire.Items == nil {
		return nil, errors.New("`items` is missing")
	}
	read := &page{items: make([]Item, len(wire.Items)), cursor: wire.Cursor, tag: answer.header.Get("ETag"), id: wire.ID}
	for i := range wire.Items {
		item := &wire.Items[i]
		read.items[i] = Item{Key: item.key(), Value: item.value(), Version: item.Version, TTL: item.ttl()}
	}
	return read, nil
}
