package speed

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	annulus "annulus.dev/client"
	"annulus.dev/tests/etcd/servers"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const (
	valueBytes = 256
	// transactionPuts is the default limit of etcd.
	transactionPuts = 128
	batchItems      = 100_000
)

// store is a running store with one client.
type store interface {
	put(ctx context.Context, key string, value []byte) error
	// get returns the size of the value.
	get(ctx context.Context, key string) (int, error)
	// load writes the first count keys with the fastest method.
	load(ctx context.Context, count int) error
	stop() error
}

// starters are in the order of the two sides of a comparison.
var starters = [2]func(*testing.B) store{startEtcd, startAnnulus}

// letters is the source of all values. They are random text, so that they differ.
var letters = func() []byte {
	random, text := rand.New(rand.NewPCG(0, 0)), make([]byte, 1<<20+valueBytes)
	for index := range text {
		text[index] = 'a' + byte(random.IntN(26))
	}
	return text
}()

func keyOf(number int) string { return fmt.Sprintf("key/%012d", number) }

func valueOf(number int) []byte { return letters[number*(valueBytes+1)%(1<<20):][:valueBytes] }

func check(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// concurrently runs a function in count goroutines, and returns the first error.
func concurrently(ctx context.Context, count int, run func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var group sync.WaitGroup
	for range count {
		group.Go(func() {
			if err := run(ctx); err != nil {
				cancel(err)
			}
		})
	}
	group.Wait()
	return context.Cause(ctx)
}

type annulusStore struct {
	members *servers.Store
	client  *annulus.Client
}

func startAnnulus(b *testing.B) store {
	members, err := servers.StartMeasured()
	check(b, err)
	client, err := annulus.NewWithCredentials(annulus.Credentials{}, members.Addresses()...)
	if err != nil {
		b.Fatal(errors.Join(err, members.Stop()))
	}
	s := &annulusStore{members, client}
	// These keys cover all partitions, so each has a leader before the measurement.
	for number := range 2000 {
		if _, err := s.get(b.Context(), keyOf(number)); !errors.Is(err, annulus.ErrKeyNotFound) {
			b.Fatal(errors.Join(err, s.stop()))
		}
	}
	return s
}

func (s *annulusStore) put(ctx context.Context, key string, value []byte) error {
	_, err := s.client.Put(ctx, key, value)
	return err
}

func (s *annulusStore) get(ctx context.Context, key string) (int, error) {
	item, err := s.client.Get(ctx, key)
	if err != nil {
		return 0, err
	}
	return len(item.Value), nil
}

func (s *annulusStore) load(ctx context.Context, count int) error {
	var items []annulus.BatchItem
	for first := 0; first < count; first += batchItems {
		items = items[:0]
		for number := first; number < min(first+batchItems, count); number++ {
			items = append(items, annulus.BatchPut(keyOf(number), valueOf(number)))
		}
		for _, result := range s.client.Batch(ctx, items) {
			if result.Err != nil {
				return result.Err
			}
		}
	}
	return nil
}

func (s *annulusStore) stop() error {
	s.client.Close()
	return s.members.Stop()
}

type etcdStore struct {
	members *servers.Store
	client  *clientv3.Client
}

// etcdProgram returns ANNULUS_COMPARED_ETCD, or builds the version of go.mod.
func etcdProgram(b *testing.B) string {
	if program := os.Getenv("ANNULUS_COMPARED_ETCD"); program != "" {
		return program
	}
	command := exec.Command("go", "tool", "-n", "go.etcd.io/etcd/server/v3")
	command.Stderr = os.Stderr
	path, err := command.Output()
	check(b, err)
	return strings.TrimSpace(string(path))
}

func startEtcd(b *testing.B) store {
	members, err := servers.StartMeasuredEtcd(etcdProgram(b))
	check(b, err)
	options := []grpc.DialOption{grpc.WithNoProxy()}
	client, err := clientv3.New(clientv3.Config{Endpoints: members.Addresses(), Logger: zap.NewNop(), DialOptions: options})
	if err != nil {
		b.Fatal(errors.Join(err, members.Stop()))
	}
	return &etcdStore{members, client}
}

func (s *etcdStore) put(ctx context.Context, key string, value []byte) error {
	_, err := s.client.Put(ctx, key, string(value))
	return err
}

func (s *etcdStore) get(ctx context.Context, key string) (int, error) {
	response, err := s.client.Get(ctx, key)
	if err != nil || len(response.Kvs) == 0 {
		return 0, err
	}
	return len(response.Kvs[0].Value), nil
}

func (s *etcdStore) load(ctx context.Context, count int) error {
	var taken atomic.Int64
	return concurrently(ctx, *transactions, func(ctx context.Context) error {
		for {
			first := int(taken.Add(transactionPuts)) - transactionPuts
			if first >= count {
				return nil
			}
			puts := make([]clientv3.Op, 0, transactionPuts)
			for number := first; number < min(first+transactionPuts, count); number++ {
				puts = append(puts, clientv3.OpPut(keyOf(number), string(valueOf(number))))
			}
			// etcd's client does not retry a write, for example after an election. Ours does.
			commit := func() error {
				_, err := s.client.Txn(ctx).Then(puts...).Commit()
				return err
			}
			if err := servers.Until(commit); err != nil {
				return err
			}
		}
	})
}

func (s *etcdStore) stop() error { return errors.Join(s.client.Close(), s.members.Stop()) }
