// Package speed compares the Go clients of Annulus and etcd, each with its own store. It has only benchmarks.
package speed

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

const callers = 64

var (
	rounds       = flag.Int("rounds", 5, "number of rounds for each store")
	roundTime    = flag.Duration("round", 4*time.Second, "duration of a round of gets in BenchmarkCallers")
	putRoundTime = flag.Duration("put-round", 25*time.Second, "duration of a round of puts, which must include a checkpoint of Annulus")
	keyCount     = flag.Int("keys", 100_000, "number of keys in BenchmarkCallers")
	loadCount    = flag.Int("load", 3_000_000, "number of keys in BenchmarkLoad")
	transactions = flag.Int("transactions", 16, "number of concurrent transactions that load etcd")
)

// BenchmarkCallers measures the puts and the linearizable gets of concurrent callers that share one client.
func BenchmarkCallers(b *testing.B) {
	var stores [2]store
	for side, start := range starters {
		stores[side] = start(b)
		b.Cleanup(func() { check(b, stores[side].stop()) })
		check(b, stores[side].load(b.Context(), *keyCount))
	}
	keys := make([]string, *keyCount)
	for number := range keys {
		keys[number] = keyOf(number)
	}
	b.Run("put", func(b *testing.B) {
		compare(b, func(side int) float64 {
			return callRate(b, *putRoundTime, func(ctx context.Context) error {
				return stores[side].put(ctx, keys[rand.IntN(len(keys))], valueOf(rand.IntN(len(letters))))
			})
		})
	})
	b.Run("get", func(b *testing.B) {
		compare(b, func(side int) float64 {
			return callRate(b, *roundTime, func(ctx context.Context) error {
				size, err := stores[side].get(ctx, keys[rand.IntN(len(keys))])
				if err == nil && size != valueBytes {
					err = fmt.Errorf("a value has %d bytes", size)
				}
				return err
			})
		})
	})
}

// BenchmarkLoad measures the keys per second while a new store is loaded. Only one store runs at a time.
func BenchmarkLoad(b *testing.B) {
	compare(b, func(side int) float64 {
		store := starters[side](b)
		defer func() { check(b, store.stop()) }()
		began := time.Now()
		check(b, store.load(b.Context(), *loadCount))
		return float64(*loadCount) / time.Since(began).Seconds()
	})
}

// callRate returns the calls per second of one round.
func callRate(b *testing.B, duration time.Duration, call func(context.Context) error) float64 {
	var calls atomic.Int64
	var isOver atomic.Bool
	began := time.Now()
	defer time.AfterFunc(duration, func() { isOver.Store(true) }).Stop()
	check(b, concurrently(b.Context(), callers, func(ctx context.Context) error {
		for ; !isOver.Load(); calls.Add(1) {
			if err := call(ctx); err != nil {
				return err
			}
		}
		return nil
	}))
	return float64(calls.Load()) / time.Since(began).Seconds()
}

// compare measures the two sides in turn, and reports their median rates. Each side goes first in every other round.
func compare(b *testing.B, rateOf func(side int) float64) {
	var rates [2][]float64
	for b.Loop() {
		for round := range max(*rounds, 1) {
			for _, side := range []int{round % 2, 1 - round%2} {
				rates[side] = append(rates[side], rateOf(side))
			}
		}
	}
	b.Logf("per second in each round: etcd %.0f, Annulus %.0f", rates[0], rates[1])
	etcd, annulus := median(rates[0]), median(rates[1])
	b.ReportMetric(etcd, "etcd/s")
	b.ReportMetric(annulus, "annulus/s")
	b.ReportMetric(annulus/etcd, "ratio")
	b.ReportMetric(0, "ns/op")
}

func median(rates []float64) float64 { return slices.Sorted(slices.Values(rates))[len(rates)/2] }
