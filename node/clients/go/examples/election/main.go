// Election elects a leader among several instances of a program. The instance that holds the lock leads, and the others wait.
//
//	go run ./examples/election 127.0.0.1:7070 127.0.0.1:7071
//
// Start it several times, and end or freeze the instance that leads.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	annulus "annulus.dev/client"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	store, err := annulus.New(os.Args[1:]...)
	if err != nil {
		log.Fatal(err)
	}
	for ctx.Err() == nil {
		lock, err := store.Lock(ctx, "election", annulus.TTL(5*time.Second), annulus.Wait(annulus.Forever))
		if err != nil {
			log.Print(err)
			continue
		}
		log.Printf("this instance leads (token %d)", lock.Token())
		log.Printf("this instance no longer leads: %v", lead(lock))
		// This fails if the lock is lost, and then it needs no release.
		_ = lock.Release()
	}
}

// lead counts until the lock is lost or the program ends. The store rejects writes of an instance that has lost the lock.
func lead(lock *annulus.Lock) error {
	ctx := lock.Context()
	for {
		count, err := lock.Increment(ctx, "election/count", 1)
		if err != nil {
			return err
		}
		log.Printf("count %d", count)
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
