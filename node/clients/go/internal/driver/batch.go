package main

import (
	"context"
	"errors"

	annulus "annulus.dev/client"
)

func (d *driver) batch(ctx context.Context, r *request) (any, error) {
	var items []annulus.BatchItem
	for _, item := range r.Items {
		switch item.Op {
		case "get":
			items = append(items, annulus.BatchGet(item.Key))
		case "put":
			items = append(items, annulus.BatchPut(item.Key, []byte(item.Value), item.putOptions()...))
		case "delete":
			items = append(items, annulus.BatchDelete(item.Key))
		default:
			return nil, errUnsupported
		}
	}
	replies := []map[string]any{}
	for index, result := range d.clients.get(r.Client).Batch(ctx, items) {
		replies = append(replies, itemReply(&r.Items[index], result))
	}
	return replies, nil
}

func itemReply(item *request, result annulus.BatchResult) map[string]any {
	switch {
	case errors.Is(result.Err, annulus.ErrKeyNotFound):
		return map[string]any{"ok": nil}
	case result.Err != nil:
		return map[string]any{"error": errorName(item, result.Err)}
	case item.Op == "get":
		return map[string]any{"ok": map[string]any{"value": string(result.Value), "version": result.Version}}
	case item.Op == "put":
		return map[string]any{"ok": result.Version}
	}
	return map[string]any{"ok": result.Deleted}
}
