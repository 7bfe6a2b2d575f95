package annulus

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"net/http"
	"regexp"
	"time"
)

// momentID is the form of the id of a moment.
var momentID = regexp.MustCompile(`^[0-9a-fA-F]{16}$`)

// Moment is a snapshot of all keys. It stays readable while writes continue. After its end, reads fail with [ErrInvalidRequest] and the problem
// "moment-ended". It is safe for concurrent use.
type Moment struct {
	client *Client
	id     string
}

// Moment creates a snapshot that has all acknowledged writes, and each transaction completely or not at all. The store keeps it for keep, which
// is at most 24 h, or until [Moment.End].
func (c *Client) Moment(ctx context.Context, keep time.Duration) (*Moment, error) {
	op := jsonOperation("create moment", "/v1/moments", object{"keep_ms": milliseconds(keep)})
	if err := checkPositive(op.title, "time to keep", keep); err != nil {
		return nil, err
	}
	var created struct {
		ID string `json:"id"`
	}
	// A moment whose response is lost changes no key, and expires.
	op.effect = reading
	op.read = func(answer *response) error {
		err := json.Unmarshal(answer.body, &created)
		if err == nil && !momentID.MatchString(created.ID) {
			err = errors.New("`id` is missing")
		}
		return err
	}
	if err := c.sender.do(ctx, op); err != nil {
		return nil, err
	}
	return &Moment{client: c, id: created.ID}, nil
}

// MomentWithID returns a moment that another client has created. It sends no request.
func (c *Client) MomentWithID(id string) (*Moment, error) {
	if !momentID.MatchString(id) {
		return nil, invalid("open moment", "the id %q does not have 16 hexadecimal digits; pass the result of Moment.ID", id)
	}
	return &Moment{client: c, id: id}, nil
}

// ID returns the id, with which other clients can read the moment.
func (m *Moment) ID() string { return m.id }

// Get is like [Client.Get]. The remaining time of the key is that at the moment.
func (m *Moment) Get(ctx context.Context, key string) (*Item, error) {
	return m.client.sender.get(ctx, key, "moment="+m.id)
}

// Scan is like [Client.Scan], but all pages show the same state.
func (m *Moment) Scan(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[Item, error] {
	return m.client.items(ctx, selection{prefix: prefix, values: true, moment: m.id}, options)
}

// Keys is like [Client.Keys], but all pages show the same state.
func (m *Moment) Keys(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[string, error] {
	return keysOf(m.client.items(ctx, selection{prefix: prefix, moment: m.id}, options))
}

// End ends the moment for all clients, which frees its disk space. It also succeeds if the moment has already ended.
func (m *Moment) End(ctx context.Context) error {
	op := &operation{title: "end moment " + m.id, effect: repeatable, method: http.MethodDelete, path: "/v1/moments/" + m.id, read: noContent}
	return m.client.sender.do(ctx, op)
}
