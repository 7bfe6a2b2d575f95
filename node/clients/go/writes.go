package annulus

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// writes are the operations that clients and locks have in common.
type writes struct {
	sender *sender
	// fence makes the store reject writes after a lock is lost, if there is one.
	fence *string
	// claim is the lock that must be held, if there is one.
	claim *claim
}

// Put writes a value of up to 1 MiB and returns the new version of the key. It fails with [ErrConditionFailed] if [IfVersion] or
// [IfAbsent] does not hold.
func (w *writes) Put(ctx context.Context, key string, value []byte, options ...PutOption) (uint64, error) {
	op, err := keyOperation("put", key)
	if err != nil {
		return 0, err
	}
	var chosen putOptions
	err = applyOptions(op.title, options, PutOption.setPut, &chosen)
	if err := cmp.Or(err, chosen.expiry.check(op.title), chosen.condition.check(op.title)); err != nil {
		return 0, err
	}
	op.method, op.body = http.MethodPut, value
	makeRepeatable(op, chosen.condition)
	if chosen.keep {
		op.query = "ttl=keep"
	} else if chosen.hasTTL {
		op.query = "ttl=" + durationText(chosen.ttl)
	}
	var version uint64
	op.read = func(answer *response) (err error) {
		version, err = versionOf(answer)
		return err
	}
	err = w.write(ctx, op)
	return version, err
}

// Delete deletes a key, and reports whether it existed. It fails with [ErrConditionFailed] if [IfVersion] does not hold.
func (w *writes) Delete(ctx context.Context, key string, options ...DeleteOption) (bool, error) {
	op, err := keyOperation("delete", key)
	if err != nil {
		return false, err
	}
	var condition condition
	err = applyOptions(op.title, options, DeleteOption.setDelete, &condition)
	if err := cmp.Or(err, condition.check(op.title)); err != nil {
		return false, err
	}
	op.method, op.read = http.MethodDelete, noContent
	makeRepeatable(op, condition)
	err = w.write(ctx, op)
	if errors.Is(err, ErrKeyNotFound) {
		return false, nil
	}
	return err == nil, err
}

// DeletePrefix deletes all keys that begin with the prefix, and returns their number. It deletes up to 1000 keys with each request, and the
// timeout applies to each. After an error, some of the keys can be deleted. The number is too low if a request was repeated.
func (w *writes) DeletePrefix(ctx context.Context, prefix string) (int, error) {
	title := fmt.Sprintf("delete prefix %q", prefix)
	if err := checkName(title, "prefix", prefix); err != nil {
		return 0, err
	}
	for deleted := 0; ; {
		op := &operation{title: title, effect: repeatable, method: http.MethodDelete, path: "/v1/kv", query: "prefix=" + escape(prefix, "/")}
		var page struct {
			Deleted *int  `json:"deleted"`
			More    *bool `json:"more"`
		}
		op.read = func(answer *response) error {
			err := json.Unmarshal(answer.body, &page)
			if err == nil && (page.Deleted == nil || page.More == nil) {
				err = errors.New("a field is missing")
			}
			return err
		}
		if err := w.write(ctx, op); err != nil {
			return deleted, err
		}
		deleted += *page.Deleted
		if !*page.More {
			return deleted, nil
		}
	}
}

// Increment adds to a number and returns the sum. The value is a decimal number as text, and a key that does not exist counts as 0. The
// expiry time stays. It fails with [ErrInvalidRequest] if the value is not a whole number, or if the sum does not fit into 64 bits.
func (w *writes) Increment(ctx context.Context, key string, by int64) (int64, error) {
	done, err := w.Transaction().Increment(key, by).Run(ctx)
	if err != nil {
		return 0, err
	}
	results, err := done.Results()
	if err != nil {
		return 0, err
	}
	return results[0].Number, nil
}

// Transaction starts a transaction: conditions and operations that the store applies atomically.
func (w *writes) Transaction() *Transaction {
	return &Transaction{store: w, id: newTransactionID()}
}

// write sends an operation with the fence. Under a lock, it sends nothing after the lock is lost.
func (w *writes) write(ctx context.Context, op *operation) error {
	if w.fence != nil {
		if !strings.Contains(*w.fence, "=") || strings.ContainsFunc(strings.TrimSpace(*w.fence), unicode.IsControl) {
			return invalid(op.title, "the fence %q is not NAME=TOKEN; pass the result of Lock.Fence to WithFence", *w.fence)
		}
		op.setHeader(fenceHeader, *w.fence)
	}
	if w.claim == nil {
		return w.sender.do(ctx, op)
	}
	if err := checkContext(ctx, op.title); err != nil {
		return err
	}
	defer runtime.KeepAlive(ctx)
	defer runtime.KeepAlive(w.claim)
	guarded, stop := w.claim.guard(withoutPin(ctx))
	defer stop()
	err := w.sender.do(guarded, op)
	if failed := (*Error)(nil); errors.As(err, &failed) && failed.Problem == "stale-token" {
		w.claim.lose(failed.Detail)
	}
	return err
}

// makeRepeatable adds a random idempotency key and the condition to a write.
func makeRepeatable(op *operation, condition condition) {
	op.effect, op.id = repeatable, randomName()
	if condition.isSet && condition.version == 0 {
		op.setHeader("If-None-Match", "*")
	} else if condition.isSet {
		op.setHeader("If-Match", `"`+strconv.FormatUint(condition.version, 10)+`"`)
	}
}

// keyOperation is an operation for one key.
func keyOperation(verb, key string) (*operation, error) {
	op := &operation{title: keyTitle(verb, key), key: key, isForKey: true}
	return op, checkName(op.title, "key", key)
}

func keyTitle(verb, key string) string {
	if isPlainText(key) {
		return verb + ` "` + key + `"`
	}
	return verb + " " + strconv.Quote(key)
}

// jsonOperation is a POST that is safe to retry.
func jsonOperation(title, path string, body object) *operation {
	header := map[string]string{"Content-Type": "application/json"}
	return &operation{title: title, effect: repeatable, method: http.MethodPost, path: path, header: header, body: body.encode()}
}

// randomName returns 128 random bits.
func randomName() string {
	var bits [16]byte
	rand.Read(bits[:]) // It never returns an error.
	return hex.EncodeToString(bits[:])
}

// newTransactionID returns an id that starts with the time, so that the store keeps recent outcomes together.
func newTransactionID() string {
	return fmt.Sprintf("txn-%08x%s", uint32(time.Now().Unix()), randomName()[8:])
}

// versionOf reads the version of a key.
func versionOf(answer *response) (uint64, error) {
	if answer.version != 0 {
		return answer.version, nil
	}
	tag := answer.header.Get("ETag")
	version, err := strconv.ParseUint(strings.Trim(tag, `"`), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("the entity tag %q is not a version", tag)
	}
	return version, nil
}

// noContent accepts the response to a deletion.
func noContent(answer *response) error {
	if answer.status != http.StatusNoContent {
		return fmt.Errorf("the status is %d", answer.status)
	}
	return nil
}
