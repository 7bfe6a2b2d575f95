package annulus

import (
	"context"
	"slices"
	"testing"
	"time"
)

func TestWrongArgumentsSendNothing(t *testing.T) {
	fake, ctx := newEndpoint(t, stored()), context.Background()
	client := clientOf(t, defaultTimeout, fake)
	var noContext context.Context
	run := func(transaction *Transaction) error { return errorOf(transaction.Run(ctx)) }
	for part, errs := range map[string][]error{
		"conditions contradict": {
			errorOf(client.Put(ctx, "a", nil, IfVersion(5), IfAbsent())),
			errorOf(client.Put(ctx, "a", nil, IfAbsent(), IfVersion(5), IfVersion(5))),
			errorOf(client.Delete(ctx, "a", IfVersion(1), IfVersion(2))),
		},
		"TTL and KeepTTL": {
			errorOf(client.Put(ctx, "a", nil, TTL(time.Second), KeepTTL())),
			errorOf(client.Put(ctx, "a", nil, KeepTTL(), TTL(Forever))),
			run(client.Transaction().Put("a", nil, KeepTTL(), TTL(time.Second))),
		},
		"is nil": {
			errorOf(client.Put(ctx, "a", nil, nil)), errorOf(client.Delete(ctx, "a", nil)), errorOf(client.Lock(ctx, "a", nil)),
			errorOf(client.Watch(ctx, nil)), lastError(client.Scan(ctx, "", nil)), lastError(client.Keys(ctx, "", ListingID(nil))),
			run(client.Transaction().IfLock(nil)), run(client.Transaction().Put("a", nil, nil)),
			errorOf(client.Get(noContext, "a")), errorOf(client.Lock(noContext, "a")), errorOf(client.Watch(noContext)),
		},
		"is empty": {
			errorOf(client.Get(ctx, "")), errorOf(client.Put(ctx, "", nil)), errorOf(client.Delete(ctx, "")),
			errorOf(client.DeletePrefix(ctx, "")), errorOf(client.Touch(ctx, "", Forever)), errorOf(client.Increment(ctx, "", 1)),
			errorOf(client.Lock(ctx, "")), errorOf(client.Lock(ctx, "a", Owner(""))), errorOf(client.Watch(ctx, Key(""))),
			run(client.Transaction().IfExists("")), run(client.Transaction().ID("").Get("a")),
		},
		"is not positive": {
			errorOf(client.Put(ctx, "a", nil, TTL(-time.Second))), errorOf(client.Lock(ctx, "a", TTL(0))), errorOf(client.Moment(ctx, 0)),
			errorOf(client.WithTimeout(0).Get(ctx, "a")), errorOf(client.WithTimeout(-time.Second).Lock(ctx, "a")),
		},
		"is negative":    {errorOf(client.Lock(ctx, "a", Wait(-time.Second))), lastError(client.Follow(ctx, "", -time.Second))},
		"is not UTF-8":   {errorOf(client.Lock(ctx, "a", Description("\xff")))},
		"NAME=TOKEN":     {errorOf(client.WithFence("").Put(ctx, "a", nil)), errorOf(client.WithFence("a\nb=1").Delete(ctx, "a"))},
		"is used twice":  {run(client.Transaction().OrElse().Get("a").OrElse())},
		"16 hexadecimal": {errorOf(client.MomentWithID("")), errorOf(client.MomentWithID("../kv/0123456789"))},
	} {
		for _, err := range errs {
			expectError(t, err, ErrInvalidRequest, part)
		}
	}
	if sent := fake.all(); len(sent) != 0 {
		t.Errorf("the client has sent %+v", sent[0])
	}
}

func TestALaterOptionReplacesADefault(t *testing.T) {
	fake := newEndpoint(t, stored())
	must(clientOf(t, Forever, fake).Put(context.Background(), "a", nil, TTL(time.Hour), TTL(time.Second), IfAbsent(), IfVersion(0)))(t)
	if ttl := fake.all()[0].query["ttl"]; !slices.Equal(ttl, []string{"1000ms"}) {
		t.Errorf("the ttl is %q", ttl)
	}
}
