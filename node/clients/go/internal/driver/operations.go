package main

import (
	"context"
	"errors"
	"runtime"
	"time"

	annulus "annulus.dev/client"
)

// driver has the objects of a scenario.
type driver struct {
	clients table[string, *annulus.Client]
	locks   table[string, *annulus.Lock]
	moments table[string, *annulus.Moment]
	streams table[string, *stream]
	cancels table[int, context.CancelFunc]
}

var operations = map[string]func(*driver, context.Context, *request) (any, error){
	"connect":   (*driver).connect,
	"close":     (*driver).close,
	"get":       (*driver).get,
	"scan":      (*driver).scan,
	"put":       (*driver).put,
	"delete":    (*driver).delete,
	"touch":     (*driver).touch,
	"batch":     (*driver).batch,
	"increment": (*driver).increment,
	"txn":       (*driver).transaction,
	"acquire":   (*driver).acquire,
	"held":      (*driver).held,
	"release":   (*driver).release,
	"forget":    (*driver).forget,
	"cancel":    (*driver).cancel,
	"watch":     (*driver).watch,
	"follow":    (*driver).follow,
	"next":      (*driver).next,
	"moment":    (*driver).moment,
	"end":       (*driver).end,
	"misuse":    (*driver).misuse,
}

// begin returns the context of a request. Only the operation "cancel" ends it, because a lock or a watch continues to use it.
func (d *driver) begin(n int) context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	d.cancels.set(n, cancel)
	return ctx
}

func (d *driver) run(ctx context.Context, r *request) (any, error) {
	if operation, isKnown := operations[r.Op]; isKnown {
		return operation(d, ctx, r)
	}
	return nil, errUnsupported
}

func (d *driver) cancel(_ context.Context, r *request) (any, error) {
	if cancel := d.cancels.get(r.Target); cancel != nil {
		cancel()
	}
	return nil, nil
}

func newClient(r *request) (*annulus.Client, error) {
	credentials := annulus.Credentials{CA: r.CA, TokenFile: r.TokenFile, Cert: r.Cert, CertKey: r.CertKey}
	if credentials == (annulus.Credentials{}) {
		return annulus.New(r.Endpoints...)
	}
	return annulus.NewWithCredentials(credentials, r.Endpoints...)
}

func (d *driver) connect(_ context.Context, r *request) (any, error) {
	client, err := newClient(r)
	if err != nil {
		return nil, err
	}
	if r.Discover != nil && !*r.Discover {
		client = client.WithoutDiscovery()
	}
	if r.Timeout != nil {
		client = client.WithTimeout(r.Timeout.duration())
	}
	d.clients.set(r.Client, client)
	return nil, nil
}

func (d *driver) close(_ context.Context, r *request) (any, error) {
	d.clients.get(r.Client).Close()
	return nil, nil
}

func (d *driver) get(ctx context.Context, r *request) (any, error) {
	get := d.clients.get(r.Client).Get
	if r.Moment != "" {
		get = d.moments.get(r.Moment).Get
	}
	item, err := get(ctx, r.Key)
	if errors.Is(err, annulus.ErrKeyNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return map[string]any{"value": string(item.Value), "version": item.Version}, nil
}

func (d *driver) scan(ctx context.Context, r *request) (any, error) {
	scan := d.clients.get(r.Client).Scan
	if r.Moment != "" {
		scan = d.moments.get(r.Moment).Scan
	}
	values := make(map[string]string)
	for item, err := range scan(ctx, r.Prefix) {
		if err != nil {
			return nil, err
		}
		values[item.Key] = string(item.Value)
	}
	return values, nil
}

func (d *driver) put(ctx context.Context, r *request) (any, error) {
	options := r.putOptions()
	if r.Lock != "" {
		return d.locks.get(r.Lock).Put(ctx, r.Key, []byte(r.Value), options...)
	}
	return d.clients.get(r.Client).Put(ctx, r.Key, []byte(r.Value), options...)
}

func (d *driver) delete(ctx context.Context, r *request) (any, error) {
	return d.clients.get(r.Client).Delete(ctx, r.Key)
}

func (d *driver) touch(ctx context.Context, r *request) (any, error) {
	return d.clients.get(r.Client).Touch(ctx, r.Key, r.TTL.duration())
}

func (d *driver) increment(ctx context.Context, r *request) (any, error) {
	return d.clients.get(r.Client).Increment(ctx, r.Key, r.By)
}

func (d *driver) transaction(ctx context.Context, r *request) (any, error) {
	transaction := d.clients.get(r.Client).Transaction()
	for _, condition := range r.If {
		switch {
		case condition.Value != nil:
			transaction.IfValue(condition.Key, []byte(*condition.Value))
		case condition.Version != nil:
			transaction.IfVersion(condition.Key, *condition.Version)
		case condition.Exists:
			transaction.IfExists(condition.Key)
		default:
			transaction.IfAbsent(condition.Key)
		}
	}
	for _, put := range r.Then {
		transaction.Put(put.Key, []byte(*put.Value))
	}
	outcome, err := transaction.Run(ctx)
	if err != nil {
		return nil, err
	}
	failed := []int{}
	for _, condition := range outcome.FailedConditions() {
		failed = append(failed, condition.Index)
	}
	return map[string]any{"committed": outcome.Committed, "failed": failed}, nil
}

func (d *driver) acquire(ctx context.Context, r *request) (any, error) {
	options := []annulus.LockOption{annulus.Wait(r.Wait.duration())}
	if r.TTL != nil {
		options = append(options, annulus.TTL(r.TTL.duration()))
	}
	if r.Shared {
		options = append(options, annulus.Shared())
	}
	lock, err := d.clients.get(r.Client).Lock(ctx, r.Name, options...)
	if err != nil {
		return nil, err
	}
	d.locks.set(r.Lock, lock)
	return lock.Token(), nil
}

func (d *driver) held(_ context.Context, r *request) (any, error) {
	return d.locks.get(r.Lock).Context().Err() == nil, nil
}

func (d *driver) release(_ context.Context, r *request) (any, error) {
	return nil, d.locks.get(r.Lock).Release()
}

func (d *driver) forget(_ context.Context, r *request) (any, error) {
	d.locks.remove(r.Lock)
	runtime.GC()
	return nil, nil
}

func (d *driver) moment(ctx context.Context, r *request) (any, error) {
	moment, err := d.clients.get(r.Client).Moment(ctx, r.Keep.duration())
	if err == nil {
		d.moments.set(r.Moment, moment)
	}
	return nil, err
}

func (d *driver) end(ctx context.Context, r *request) (any, error) {
	return nil, d.moments.get(r.Moment).End(ctx)
}

func (d *driver) misuse(ctx context.Context, r *request) (any, error) {
	client := d.clients.get(r.Client)
	var options []annulus.PutOption
	switch r.Case {
	case "endpoints-as-list", "unknown-option", "foreign-option", "text-as-flag", "number-as-key":
		return "compiler", nil
	case "empty-endpoint":
		var err error
		if client, err = annulus.New(""); err != nil {
			return nil, err
		}
	case "two-conditions":
		options = append(options, annulus.IfVersion(5), annulus.IfAbsent())
	case "negative-ttl":
		options = append(options, annulus.TTL(-time.Second))
	default:
		return nil, errUnsupported
	}
	_, err := client.Put(ctx, r.Key, []byte("misuse"), options...)
	return nil, err
}
