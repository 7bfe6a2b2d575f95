package main

import (
	"context"
	"iter"
	"time"

	annulus "annulus.dev/client"
)

// stream is a watch, or a loop of Follow.
type stream struct {
	next func() (any, error)
	// cancel ends the context of the stream, which is how Go cancels a wait for its next event.
	cancel context.CancelFunc
}

func (d *driver) watch(ctx context.Context, r *request) (any, error) {
	options := []annulus.WatchOption{annulus.Prefix(r.Prefix), annulus.Values()}
	if r.Current {
		options = append(options, annulus.Current())
	}
	if r.After != nil {
		options = append(options, annulus.From(*r.After))
	}
	ctx, cancel := context.WithCancel(ctx)
	watch, err := d.clients.get(r.Client).Watch(ctx, options...)
	if err != nil {
		cancel()
		return nil, err
	}
	d.streams.set(r.Watch, &stream{cancel: cancel, next: func() (any, error) {
		event, err := watch.Next()
		if err != nil {
			return nil, err
		}
		return describe(event), nil
	}})
	return nil, nil
}

func describe(event annulus.Event) map[string]string {
	fields := map[string]string{"id": event.ID()}
	switch event := event.(type) {
	case *annulus.PutEvent:
		fields["kind"], fields["key"], fields["value"] = "put", event.Key, string(event.Value)
	case *annulus.DeleteEvent:
		fields["kind"], fields["key"] = "delete", event.Key
	case *annulus.ResetEvent:
		fields["kind"], fields["reason"] = "reset", event.Reason
	case *annulus.ProgressEvent:
		fields["kind"] = "progress"
	}
	return fields
}

func (d *driver) follow(ctx context.Context, r *request) (any, error) {
	ctx, cancel := context.WithCancel(ctx)
	// The loop ends with its context or with the driver.
	pull, _ := iter.Pull2(d.clients.get(r.Client).Follow(ctx, r.Prefix, time.Second))
	d.streams.set(r.Watch, &stream{cancel: cancel, next: func() (any, error) {
		items, err, isRunning := pull()
		if !isRunning {
			return nil, context.Canceled
		}
		values := make(map[string]string)
		for key, item := range items {
			values[key] = string(item.Value)
		}
		return values, err
	}})
	return nil, nil
}

func (d *driver) next(ctx context.Context, r *request) (any, error) {
	stream := d.streams.get(r.Watch)
	defer context.AfterFunc(ctx, stream.cancel)()
	return stream.next()
}
