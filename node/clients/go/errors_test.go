package annulus

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"testing"
	"time"
)

// waits are the calls that last until their context ends, if the store is a waitingMember.
var waits = map[string]func(context.Context, *Client) error{
	"lock": func(ctx context.Context, c *Client) error { return errorOf(c.Lock(ctx, "job", Wait(Forever))) },
	"watch": func(ctx context.Context, c *Client) error {
		watch, err := c.Watch(ctx)
		for err == nil {
			_, err = watch.Next()
		}
		return err
	},
	"follow": func(ctx context.Context, c *Client) error { return lastError(c.Follow(ctx, "", time.Hour)) },
}

func lastError[T any](results iter.Seq2[T, error]) (last error) {
	for _, last = range results {
	}
	return last
}

// waitingMember is a healthy member without keys, whose locks are held by other clients.
func waitingMember(t *testing.T) *fakeMember {
	member := newMember(t)
	member.handle("/v1/kv", answers(http.StatusOK, `{"items":[]}`))
	member.handle("/v1/locks", func(w http.ResponseWriter, r *http.Request) {
		if member.count("/v1/locks") == 1 {
			silent(w, r)
		}
		reports(http.StatusLocked, "lock-held")(w, r)
	})
	return member
}

func TestTheDeadlineOfAWaitIsNotAnUnavailableStore(t *testing.T) {
	for name, wait := range waits {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client := patientClient(t, waitingMember(t))
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
			defer cancel()
			if err := wait(ctx, client); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrUnavailable) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestAnExpiredContextSendsNothing(t *testing.T) {
	fake := newEndpoint(t, stored())
	client := clientOf(t, defaultTimeout, fake)
	ctx, cancel := context.WithTimeout(context.Background(), 0)
	defer cancel()
	for _, err := range []error{errorOf(client.Put(ctx, "a", nil)), waits["lock"](ctx, client), waits["watch"](ctx, client)} {
		if expectError(t, err, context.DeadlineExceeded, ""); errors.Is(err, ErrUnavailable) || len(fake.all()) != 0 {
			t.Errorf("%v after %d requests", err, len(fake.all()))
		}
	}
}

func TestADeadlineDuringRetriesNamesTheFailure(t *testing.T) {
	for kind, handler := range map[error]http.HandlerFunc{
		context.DeadlineExceeded: answers(http.StatusServiceUnavailable, "", "Retry-After", "60"),
		ErrOutcomeUnknown:        answers(http.StatusGatewayTimeout, "", "Retry-After", "60"),
	} {
		t.Run(kind.Error(), func(t *testing.T) {
			t.Parallel()
			client := clientOf(t, time.Hour, newEndpoint(t, handler))
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
			defer cancel()
			_, err := client.Put(ctx, "a", nil)
			if expectError(t, err, kind, "unexpected response 50"); !errors.Is(err, context.DeadlineExceeded) || ctx.Err() == nil {
				t.Errorf("got %v before the deadline", err)
			}
		})
	}
}

func TestTheCauseOfACancellationIsNotTheOutcome(t *testing.T) {
	client := clientOf(t, defaultTimeout, newEndpoint(t, stored()))
	for _, kind := range []error{ErrKeyNotFound, ErrOutcomeUnknown, ErrUnavailable} {
		ctx, cancel := context.WithCancelCause(context.Background())
		cancel(&Error{Operation: "another call", Kind: kind})
		_, err := client.Delete(ctx, "a")
		if expectError(t, err, context.Canceled, "another call"); errors.Is(err, kind) {
			t.Errorf("the error matches %q", kind)
		}
	}
}

// On a connection that it has used before, http.Transport repeats the requests that it considers idempotent.
func TestTheTransportNeverRepeatsAWrite(t *testing.T) {
	ctx := context.Background()
	for name, write := range map[string]func(*Client) error{
		"put":           func(c *Client) error { return errorOf(c.Put(ctx, "a", []byte("x"))) },
		"empty put":     func(c *Client) error { return errorOf(c.Put(ctx, "a", nil)) },
		"delete":        func(c *Client) error { return errorOf(c.Delete(ctx, "a")) },
		"delete prefix": func(c *Client) error { return errorOf(c.DeletePrefix(ctx, "a")) },
		"increment":     func(c *Client) error { return errorOf(c.Increment(ctx, "a", 1)) },
		"lock":          func(c *Client) error { return errorOf(c.Lock(ctx, "a")) },
	} {
		t.Run(name, func(t *testing.T) {
			for _, denial := range denials {
				client := clientOf(t, defaultTimeout, newEndpoint(t, stored(), disconnects, denial))
				must(client.Get(ctx, "a"))(t)
				expectError(t, write(client), ErrOutcomeUnknown, "was rejected")
			}
		})
	}
}

func TestARejectionThatIgnoresEarlierRequestsLeavesTheOutcomeUnknown(t *testing.T) {
	for _, rejection := range []http.HandlerFunc{reports(409, "update-unfinished"), reports(409, "stale-token"), answers(404, "a proxy")} {
		client := clientOf(t, defaultTimeout, newEndpoint(t, disconnects, rejection))
		expectError(t, errorOf(client.Put(context.Background(), "a", nil)), ErrOutcomeUnknown, "was rejected")
	}
}
