// Registry registers an instance of a service, and prints all live instances after each change.
//
//	go run ./examples/registry 10.0.0.7:8080 127.0.0.1:7070 127.0.0.1:7071
//
// The first argument is the address of the instance, and the others are endpoints of the store. An instance that ends is removed at once.
// One that is killed is removed when its key expires.
package main

import (
	"context"
	"log"
	"maps"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	annulus "annulus.dev/client"
)

const (
	prefix = "services/web/"
	ttl    = 10 * time.Second
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: registry ADDRESS [ENDPOINT...]")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	store, err := annulus.New(os.Args[2:]...)
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		defer stop()
		watch(ctx, store)
	}()
	key := prefix + os.Args[1]
	register(ctx, store, key)
	// The context has ended, so the deletion needs another one.
	if _, err := store.Delete(context.Background(), key); err != nil {
		log.Print(err)
	}
}

// watch prints the live instances after each change. It ends with the context, or if the store is unavailable at the start.
func watch(ctx context.Context, store *annulus.Client) {
	changes, err := store.Watch(ctx, annulus.Prefix(prefix), annulus.Current())
	if err != nil {
		log.Print(err)
		return
	}
	defer changes.Close()
	instances, isComplete := make(map[string]bool), false
	for event, err := range changes.Events() {
		if err != nil {
			log.Print(err)
			return
		}
		switch event := event.(type) {
		case *annulus.ResetEvent:
			// All live instances follow, up to the next progress event.
			clear(instances)
			isComplete = false
		case *annulus.PutEvent:
			instances[event.Key] = true
		case *annulus.DeleteEvent:
			delete(instances, event.Key)
		case *annulus.ProgressEvent:
			if isComplete {
				continue
			}
			isComplete = true
		}
		if isComplete {
			log.Printf("live instances: %q", slices.Sorted(maps.Keys(instances)))
		}
	}
}

// register keeps the key alive until the context ends. A key that has expired is written again.
func register(ctx context.Context, store *annulus.Client, key string) {
	for ctx.Err() == nil {
		exists, err := store.Touch(ctx, key, ttl)
		if err == nil && !exists {
			_, err = store.Put(ctx, key, nil, annulus.TTL(ttl))
		}
		if err != nil {
			log.Print(err)
		}
		select {
		case <-time.After(ttl / 4):
		case <-ctx.Done():
		}
	}
}
