// Driver runs the requests of the scenarios for all clients with this library. tests/clients/scenarios/README.md describes its protocol.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"sync"

	annulus "annulus.dev/client"
)

// maxLine limits the bytes of a request.
const maxLine = 64 << 20

var errUnsupported = errors.New("the driver does not know the operation or the case")

// errorNames has the names of the protocol. An error can match several of them, and the first one applies.
var errorNames = []struct {
	kind error
	name string
}{
	{errUnsupported, "unsupported"},
	{annulus.ErrOutcomeUnknown, "outcome-unknown"},
	{annulus.ErrLockLost, "lock-lost"},
	{context.Canceled, "cancelled"},
	{annulus.ErrConditionFailed, "condition-failed"},
	{annulus.ErrLockHeld, "lock-held"},
	{annulus.ErrAccessDenied, "denied"},
	{annulus.ErrUnavailable, "unavailable"},
	{annulus.ErrInvalidRequest, "invalid"},
}

func main() {
	d := &driver{}
	var mutex sync.Mutex
	output := json.NewEncoder(os.Stdout)
	input := bufio.NewScanner(os.Stdin)
	input.Buffer(nil, maxLine)
	for input.Scan() {
		var r request
		if err := json.Unmarshal(input.Bytes(), &r); err != nil {
			log.Fatal(err)
		}
		// The next line can cancel the request, so it must be known before its goroutine runs.
		ctx := d.begin(r.N)
		go func() {
			result, err := d.run(ctx, &r)
			d.cancels.remove(r.N)
			mutex.Lock()
			defer mutex.Unlock()
			if err := output.Encode(reply(&r, result, err)); err != nil {
				log.Fatal(err)
			}
		}()
	}
	if err := input.Err(); err != nil {
		log.Fatal(err)
	}
}

func reply(r *request, result any, err error) map[string]any {
	if err == nil {
		return map[string]any{"n": r.N, "ok": result}
	}
	problem := ""
	if failed, isKnown := errors.AsType[*annulus.Error](err); isKnown {
		problem = failed.Problem
	}
	return map[string]any{"n": r.N, "error": errorName(r, err), "text": err.Error(), "problem": problem}
}

func errorName(r *request, err error) string {
	// A cancelled wait also has an unknown outcome while the client is still leaving the queue.
	if r.Op == "acquire" && errors.Is(err, context.Canceled) {
		return "cancelled"
	}
	for _, entry := range errorNames {
		if errors.Is(err, entry.kind) {
			return entry.name
		}
	}
	return "other"
}
