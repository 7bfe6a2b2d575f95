package annulus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
)

// pageKeys is the number of keys that one request returns at most.
const pageKeys = 1000

// selection is what all pages of a listing have in common.
type selection struct {
	prefix string
	values bool
	// moment is the id of the snapshot, or empty for the current state.
	moment string
	// isLoose means that each page is read at its own time.
	isLoose bool
}

func (s selection) title() string { return fmt.Sprintf("scan %q", s.prefix) }

func (s selection) query() string {
	query := fmt.Sprintf("prefix=%s&limit=%d&values=%t", escape(s.prefix, "/"), pageKeys, s.values)
	if s.moment != "" {
		query += "&moment=" + s.moment
	}
	return query
}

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
// timeout applies to each request. All keys are from one snapshot, unless the options have [NoSnapshot]. An error ends the scan.
//
//	for item, err := range store.Scan(ctx, "session/") {
func (c *Client) Scan(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[Item, error] {
	return c.items(ctx, selection{prefix: prefix, values: true}, options)
}

// Keys returns the keys that begin with the prefix without their values. Otherwise it is like [Client.Scan].
func (c *Client) Keys(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[string, error] {
	return keysOf(c.items(ctx, selection{prefix: prefix}, options))
}

func keysOf(items iter.Seq2[Item, error]) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for item, err := range items {
			if !yield(item.Key, err) {
				return
			}
		}
	}
}

func (c *Client) items(ctx context.Context, selected selection, options []ScanOption) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		var chosen scanOptions
		err := applyOptions(selected.title(), options, ScanOption.setScan, &chosen)
		if err := cmp.Or(err, chosen.check(selected.title())); err != nil {
			yield(Item{}, err)
			return
		}
		selected.isLoose = chosen.isLoose
		query := ""
		if chosen.start != "" {
			query = "&start=" + escape(chosen.start, "/")
		}
		for isFirst := true; ; isFirst = false {
			page, err := c.page(ctx, selected, query, nil)
			if err != nil {
				yield(Item{}, err)
				return
			}
			if isFirst && chosen.wantsID {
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
func (c *Client) page(ctx context.Context, selected selection, query string, known *page) (*page, error) {
	op := &operation{title: selected.title(), method: http.MethodGet, path: "/v1/kv", query: selected.query() + query}
	op.header = map[string]string{}
	if !selected.isLoose {
		op.header["Prefer"] = "snapshot"
	}
	if known != nil && known.tag != "" {
		op.header["If-None-Match"] = known.tag
	}
	var read *page
	op.read = func(answer *response) (err error) {
		if answer.status == http.StatusNotModified && known != nil {
			// The known cursor leads to an earlier snapshot.
			read = new(*known)
			read.cursor = cmp.Or(answer.header.Get("Annulus-Next"), known.cursor)
			return nil
		}
		read, err = readPage(answer)
		return err
	}
	err := c.sender.do(ctx, op)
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
