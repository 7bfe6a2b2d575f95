// Package oracle sends the same requests to etcd and to Annulus, and compares the responses.
//
// Requests run one at a time, and depend only on the seed and on etcd's responses. So a seed determines the whole test.
package oracle

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"annulus.dev/tests/etcd/servers"
	"github.com/gogo/protobuf/proto"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// A test ends after this number of differences, because later ones often follow from the first.
const maxDifferences = 5

// pair is an etcd and a store of Annulus with the same history. In each array of two, etcd is first.
type pair struct {
	*testing.T
	generator
	sides       [2][]endpoint
	differences int
	// Number of responses for each method and error.
	outcomes map[string]int
	// Revisions that may have changed a key twice. If etcd compacts exactly there, it loses one of the changes.
	mixedRevisions []int64
}

// call is one request that is running on both sides.
type call struct {
	method      method
	description string
	sides       [2]*exchange
}

// tool builds a program in the version of go.mod, and returns its path in Go's cache.
func tool(t testing.TB, name string) string {
	command := exec.Command("go", "tool", "-n", name)
	command.Stderr = os.Stderr
	path, err := command.Output()
	if err != nil {
		t.Fatalf("building %s: %v", name, err)
	}
	return strings.TrimSpace(string(path))
}

func newPair(t *testing.T, seed uint64) *pair {
	etcd, err := servers.StartEtcd(tool(t, "go.etcd.io/etcd/server/v3"))
	if err != nil {
		t.Fatal(err)
	}
	etcd.StopAfter(t)
	p := &pair{T: t, generator: generator{Rand: rand.New(rand.NewPCG(seed, 0)), revision: 1}, outcomes: map[string]int{}}
	// An election could give a write an unknown outcome. A busy machine must not cause one.
	for side, store := range []*servers.Store{etcd, servers.ForTest(t, "ANNULUS_ELECTION_TIMEOUT=5s")} {
		addresses := store.Addresses()
		// A store with three members is Annulus.
		if len(addresses) > 1 {
			addresses = append(addresses, must(store.StartSidecar()))
		}
		for _, address := range addresses {
			connection := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy()))
			t.Cleanup(func() { connection.Close() })
			p.sides[side] = append(p.sides[side], endpoint{address, connection})
		}
	}
	return p
}

func (p *pair) start(via route, m method, request proto.Message) call {
	c := call{method: m, description: fmt.Sprintf("%s %+v at revision %d, compacted %d: %.1500s", m.json, via, p.revision, p.compacted, request)}
	for side, members := range p.sides {
		c.sides[side] = members[via.member%len(members)].open(p.Context(), via, m, request)
	}
	return c
}

func (c call) close() {
	c.sides[0].close()
	c.sides[1].close()
}

// receive returns the next response of one side, or nil at the end of the call.
func (p *pair) receive(c call, side int) object {
	select {
	case response := <-c.sides[side].responses:
		return normalize(response)
	case <-time.After(servers.Patience):
		p.Fatalf("%s\n%s has not responded", c.description, []string{"etcd", "Annulus"}[side])
		return nil
	}
}

// next compares the next responses, and returns that of etcd.
func (p *pair) next(c call) object {
	expected := p.receive(c, 0)
	p.compare(c.description, expected, p.receive(c, 1))
	p.revision = max(p.revision, revisionOf(expected))
	return expected
}

// finish compares the only response of a call, and its end.
func (p *pair) finish(c call) object {
	defer c.close()
	response := p.next(c)
	p.next(c)
	message, _ := response["message"].(string)
	p.outcomes[strings.TrimSpace(c.method.json+" "+message)]++
	return response
}

// send compares a call on a random route.
func (p *pair) send(m method, request proto.Message) object {
	return p.finish(p.start(p.route(), m, request))
}

// converge repeats a read until both sides return the same response, and `accepts` is true for it. It is only for changes that
// no response has announced: the expiry of leases, and the keys of waiting calls.
func (p *pair) converge(m method, request proto.Message, accepts func(object) bool) {
	via := p.route()
	err := servers.Until(func() error {
		c := p.start(via, m, request)
		defer c.close()
		expected := p.receive(c, 0)
		if found := difference("response", expected, p.receive(c, 1)); found != "" || !accepts(expected) {
			return errors.New(c.description + "\nthe expected state was not reached\n" + found)
		}
		p.revision = max(p.revision, revisionOf(expected))
		return nil
	})
	if err != nil {
		p.Fatal(err)
	}
}

func (p *pair) compare(description string, expected, actual any) {
	if found := difference("response", expected, actual); found != "" {
		p.Errorf("%s\n%s", description, found)
		if p.differences++; p.differences == maxDifferences {
			p.FailNow()
		}
	}
}
