package annulus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
)

// transactionTitle names a transaction in errors, unless its id is relevant.
const transactionTitle = "transaction"

// Transaction builds a transaction. Each method returns the transaction itself, and [Transaction.Run] sends it.
//
// The keys can be in different partitions. A key can be in one operation before and in one after [Transaction.OrElse]. A transaction must not
// be used by several goroutines at the same time.
type Transaction struct {
	store      *writes
	id         string
	hasID      bool
	conditions []requirement
	then       []step
	otherwise  []step
	isElse     bool
	// err is the first wrong argument.
	err error
}

// requirement is a condition of a transaction.
type requirement struct {
	key string
	// lock is set for a condition on a lock. This reference keeps the lock renewed.
	lock   *Lock
	fields object
}

// step is an operation of a transaction.
type step struct {
	name, key string
	fields    object
}

// Outcome is the outcome of a transaction.
type Outcome struct {
	// Committed is whether all conditions held, so that the operations ran. Otherwise those after [Transaction.OrElse] ran, if
	// there are any.
	Committed bool

	title   string
	isLost  bool
	results []Result
	failed  []FailedCondition
}

// FailedCondition is a condition of a transaction that did not hold.
type FailedCondition struct {
	// Index is the position among the conditions of the transaction, from 0.
	Index int
	// Key is empty for a condition on a lock.
	Key string
	// Lock is the name of the lock, for a condition of [Transaction.IfLock].
	Lock string
}

// Result is the result of one operation of a transaction.
type Result struct {
	Key string
	// Version is the new version after a put or an increment. After a get, it is the version that was read, or 0 if the key does not exist.
	Version uint64
	// Value is the value that was read by a get.
	Value []byte
	// Number is the sum after an increment.
	Number int64
	// Deleted is whether a deleted key existed.
	Deleted bool
}

// ID names the transaction, in 1 to 64 letters, digits and `._-`. The store runs transactions with the same name only once, within ten
// minutes. Choose a name if a restarted program must be able to repeat the transaction.
func (t *Transaction) ID(id string) *Transaction {
	t.id, t.hasID = id, true
	return t.check(checkName(transactionTitle, "id", id))
}

// IfValue requires that the key has this value.
func (t *Transaction) IfValue(key string, value []byte) *Transaction {
	return t.requireKey(key, object{}.with("value", string(value)))
}

// IfVersion requires that the key has this version. Version 0 means that it does not exist.
func (t *Transaction) IfVersion(key string, version uint64) *Transaction {
	if version == 0 {
		return t.IfAbsent(key)
	}
	return t.requireKey(key, object{"version": version})
}

// IfExists requires that the key exists.
func (t *Transaction) IfExists(key string) *Transaction {
	return t.requireKey(key, object{"exists": true})
}

// IfAbsent requires that the key does not exist.
func (t *Transaction) IfAbsent(key string) *Transaction {
	return t.requireKey(key, object{"exists": false})
}

// IfLock requires that the lock is held at the moment of the transaction.
func (t *Transaction) IfLock(lock *Lock) *Transaction {
	if lock == nil {
		return t.check(invalid(transactionTitle, "the argument of IfLock is nil; pass a lock that Client.Lock has returned"))
	}
	t.conditions = append(t.conditions, requirement{lock: lock, fields: object{"token": lock.token}.with("lock", lock.name)})
	return t
}

// Put writes a key, as [Client.Put].
func (t *Transaction) Put(key string, value []byte, options ...ExpiryOption) *Transaction {
	var expiry expiry
	title := fmt.Sprintf("transaction %s: put %q", t.id, key)
	t.check(applyOptions(title, options, ExpiryOption.setExpiry, &expiry))
	t.check(expiry.check(title))
	fields := object{}.with("value", string(value))
	if expiry.keep {
		fields["ttl"] = "keep"
	} else if expiry.hasTTL {
		fields["ttl_ms"] = milliseconds(expiry.ttl)
	}
	return t.add("put", key, fields)
}

// Delete deletes a key, as [Client.Delete].
func (t *Transaction) Delete(key string) *Transaction {
	return t.add("delete", key, object{})
}

// Get reads a key as it was before the transaction.
func (t *Transaction) Get(key string) *Transaction {
	return t.add("get", key, object{})
}

// Increment adds to a number, as [Client.Increment].
func (t *Transaction) Increment(key string, by int64) *Transaction {
	return t.add("increment", key, object{"by": by})
}

// OrElse starts the operations that run if a condition does not hold.
func (t *Transaction) OrElse() *Transaction {
	if t.isElse {
		t.check(invalid(transactionTitle, "OrElse is used twice; a transaction has only two branches"))
	}
	t.isElse = true
	return t
}

// check keeps the first error for [Transaction.Run].
func (t *Transaction) check(err error) *Transaction {
	t.err = cmp.Or(t.err, err)
	return t
}

func (t *Transaction) requireKey(key string, fields object) *Transaction {
	t.conditions = append(t.conditions, requirement{key: key, fields: fields.with("key", key)})
	return t.check(checkName(transactionTitle, "key of a condition", key))
}

func (t *Transaction) add(name, key string, fields object) *Transaction {
	branch := &t.then
	if t.isElse {
		branch = &t.otherwise
	}
	*branch = append(*branch, step{name: name, key: key, fields: fields.with("key", key)})
	return t.check(checkName(transactionTitle, "key of the "+name, key))
}

// Run sends the transaction. One that writes is applied once, however often it is run, so it can be run again after [ErrOutcomeUnknown].
func (t *Transaction) Run(ctx context.Context) (*Outcome, error) {
	if t.err != nil {
		return nil, t.err
	}
	body, title, effect := object{}, transactionTitle, reading
	steps := slices.Concat(t.then, t.otherwise)
	for _, step := range steps {
		if step.name != "get" {
			effect = transactional
		}
	}
	if effect == transactional || t.hasID {
		body["id"], title = t.id, "transaction "+t.id
	}
	if len(t.conditions) > 0 {
		body["if"] = wireConditions(t.conditions)
	}
	if len(t.then) > 0 {
		body["then"] = wireSteps(t.then)
	}
	if len(t.otherwise) > 0 {
		body["else"] = wireSteps(t.otherwise)
	}
	op := jsonOperation(title, "/v1/txn", body)
	op.effect = effect
	if len(steps) > 0 {
		op.key = steps[0].key
	}
	outcome := &Outcome{title: title}
	op.read = func(answer *response) error { return t.read(answer, outcome) }
	if err := t.store.write(ctx, op); err != nil {
		return nil, err
	}
	return outcome, nil
}

// Results returns one result for each operation that was done, in their order.
//
// It fails with [ErrOutcomeUnknown] in a rare case: the response was lost, and the store did not keep the results for the retry.
// Committed is still correct.
func (o *Outcome) Results() ([]Result, error) {
	if o.isLost {
		detail := "the transaction is done, but its response was lost and the store has not kept the results"
		return nil, &Error{Operation: o.title, Kind: ErrOutcomeUnknown, Detail: detail}
	}
	return o.results, nil
}

// FailedConditions returns the conditions that did not hold, in their order. There are none if the transaction has committed. The list can
// also be empty after a retry, or if the members run an older release.
func (o *Outcome) FailedConditions() []FailedCondition { return o.failed }

func wireConditions(conditions []requirement) []object {
	wire := make([]object, len(conditions))
	for i, condition := range conditions {
		wire[i] = condition.fields
	}
	return wire
}

func wireSteps(steps []step) []object {
	wire := make([]object, len(steps))
	for i, step := range steps {
		wire[i] = object{step.name: step.fields}
	}
	return wire
}

// wireFailure is a failed condition in a response.
type wireFailure struct {
	Index int `json:"index"`
}

// failedConditions adds the names to the indexes of a response.
func (t *Transaction) failedConditions(wire []wireFailure) (failed []FailedCondition) {
	for index, condition := range t.conditions {
		if !slices.Contains(wire, wireFailure{Index: index}) {
			continue
		}
		entry := FailedCondition{Index: index, Key: condition.key}
		if condition.lock != nil {
			entry.Lock = condition.lock.name
		}
		failed = append(failed, entry)
	}
	return failed
}

// read reads the response to a transaction.
func (t *Transaction) read(answer *response, outcome *Outcome) error {
	var done struct {
		Committed *bool         `json:"committed"`
		Results   []wireItem    `json:"results"`
		Failed    []wireFailure `json:"failed_conditions"`
	}
	if err := json.Unmarshal(answer.body, &done); err != nil {
		return err
	}
	if done.Committed == nil {
		return errors.New("`committed` is missing")
	}
	steps := t.then
	if !*done.Committed {
		steps = t.otherwise
	}
	outcome.failed = t.failedConditions(done.Failed)
	outcome.Committed, outcome.isLost = *done.Committed, done.Results == nil && len(steps) > 0
	if outcome.isLost {
		return nil
	}
	if len(done.Results) != len(steps) {
		return fmt.Errorf("it has %d results for %d operations", len(done.Results), len(steps))
	}
	outcome.results = make([]Result, len(steps))
	for i, step := range steps {
		item := &done.Results[i]
		// A retry returns the results without the keys.
		result := Result{Key: step.key, Version: item.Version, Deleted: item.Deleted}
		switch step.name {
		case "get":
			result.Value = item.value()
		case "increment":
			number, err := strconv.ParseInt(string(item.value()), 10, 64)
			if err != nil {
				return fmt.Errorf("the sum %q is not a number", item.value())
			}
			result.Number = number
		}
		outcome.results[i] = result
	}
	return nil
}
