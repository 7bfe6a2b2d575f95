package oracle

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"annulus.dev/tests/etcd/servers"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func connectWithoutLimits(t *testing.T, addresses ...string) *clientv3.Client {
	return connect(t, clientv3.Config{Endpoints: addresses, MaxCallSendMsgSize: 1 << 30})
}

// noise returns a value that does not compress.
func noise(seed byte, size int) string {
	value := make([]byte, size)
	must(rand.NewChaCha8([32]byte{seed}).Read(value))
	return string(value)
}

func emptyPuts(prefix string, count int) (operations []clientv3.Op) {
	for n := range count {
		operations = append(operations, clientv3.OpPut(fmt.Sprint(prefix, n), ""))
	}
	return operations
}

func TestRaisedLimitsApplyAtEveryEndpointUntilTheyAreLowered(t *testing.T) {
	store, addresses := fourMembers(t)
	check(t, store.Run(0, "keyspaces", "change", "default", "--max-request-bytes=6MiB", "--max-txn-ops=10000", "--quota=64GiB"))
	value := noise(1, 6<<20-100)
	for _, address := range addresses {
		client := connectWithoutLimits(t, address)
		must(client.Put(t.Context(), address, value))
		if err := failure(client.Put(t.Context(), address, value+noise(2, 200))); !errors.Is(err, rpctypes.ErrRequestTooLarge) {
			t.Fatalf("%s, a larger put: %v", address, err)
		}
		revision := must(client.Txn(t.Context()).Then(emptyPuts(address+"/", 10_000)...).Commit()).Header.Revision
		if found := must(client.Get(t.Context(), address+"/", clientv3.WithPrefix(), clientv3.WithMinModRev(revision))); len(found.Kvs) != 10_000 {
			t.Fatalf("%s has %d keys in the revision", address, len(found.Kvs))
		}
		if err := failure(client.Txn(t.Context()).Then(emptyPuts("", 10_001)...).Commit()); !errors.Is(err, rpctypes.ErrTooManyOps) {
			t.Fatalf("%s, more operations: %v", address, err)
		}
		body := must(json.Marshal(map[string][]byte{"key": []byte("json"), "value": []byte(value)}))
		response := must(http.Post("http://"+address+"/v3/kv/put", "application/json", bytes.NewReader(body)))
		if check(t, response.Body.Close()); response.StatusCode != http.StatusOK {
			t.Fatalf("%s, JSON: %s", address, response.Status)
		}
	}
	check(t, store.Run(0, "keyspaces", "change", "default", "--max-request-bytes=1.5MiB", "--max-txn-ops=128"))
	for _, address := range addresses {
		client := connectWithoutLimits(t, address)
		if failure(client.Put(t.Context(), address, value)) == nil || failure(client.Txn(t.Context()).Then(emptyPuts("", 129)...).Commit()) == nil {
			t.Fatalf("%s keeps the raised limits", address)
		}
		if string(must(client.Get(t.Context(), address)).Kvs[0].Value) != value {
			t.Fatalf("%s has lost the large value", address)
		}
	}
}

func TestTheLargestValueIsWatchedMovedAndRestored(t *testing.T) {
	store := servers.ForTest(t)
	check(t, store.Run(0, "keyspaces", "change", "default", "--max-request-bytes=32MiB"))
	values := []string{noise(1, 32<<20-100), noise(2, 32<<20-100)}
	writer := connectWithoutLimits(t, must(store.Roles()).Follower)
	must(writer.Put(t.Context(), "large", values[0]))
	revision := must(writer.Put(t.Context(), "large", values[1])).Header.Revision
	check(t, store.Grow())
	expectValue := func(when string) {
		t.Helper()
		for _, address := range store.Addresses() {
			if string(must(connectWithoutLimits(t, address).Get(t.Context(), "large", clientv3.WithSerializable())).Kvs[0].Value) != values[1] {
				t.Fatalf("%s has another value %s", address, when)
			}
		}
	}
	expectValue("after a join")
	response := <-connectWithoutLimits(t, must(store.Roles()).WithoutReplica).Watch(t.Context(), "large", clientv3.WithRev(revision), clientv3.WithPrevKV())
	if check(t, response.Err()); !slices.Equal([]string{string(response.Events[0].PrevKv.Value), string(response.Events[0].Kv.Value)}, values) {
		t.Fatal("the event has other values")
	}
	for _, member := range store.Members {
		check(t, member.Kill(), member.Start(), member.AwaitReads())
	}
	expectValue("after a restart")

	backup := t.TempDir()
	check(t, store.Run(0, "backup", "create", backup), store.Run(0, "keyspaces", "delete", "default", "--yes"))
	check(t, store.Run(0, "backup", "restore", backup, "--keyspace=default"))
	expectValue("after a restore")
	must(writer.Put(t.Context(), "large", values[0]))
}

func TestImportNamesTheSettingsThatItsSourceNeeds(t *testing.T) {
	m := newMove(t)
	program := filepath.Join(t.TempDir(), "etcd")
	script := fmt.Sprintf("#!/bin/sh\nexec '%s' --max-request-bytes=10485760 --max-txn-ops=1000\n", tool(t, "go.etcd.io/etcd/server/v3"))
	check(t, os.WriteFile(program, []byte(script), 0o700))
	m.etcd = must(servers.StartEtcd(program))
	m.etcd.StopAfter(t)
	m.source = connectWithoutLimits(t, m.etcd.Addresses()...)
	must(m.source.Put(t.Context(), "large", noise(1, 5<<20)))
	must(m.source.Txn(t.Context()).Then(emptyPuts("key/", 300)...).Commit())

	file, from := m.save(), "--from="+m.etcd.Addresses()[0]
	m.expect(1, "--quota 6MiB --max-request-bytes 6MiB --max-txn-ops 300", "--from-snapshot", file, "--quota=1MiB")
	m.expect(0, "no unfinished import", "--cancel")
	m.expect(1, "--max-request-bytes 10MiB --max-txn-ops 1000", from)
	m.expect(0, "equals the source", from, "--max-request-bytes=10MiB", "--max-txn-ops=1000")
	m.expectEqualSides()
	must(m.target.Txn(t.Context()).Then(emptyPuts("key/", 1000)...).Commit())
	m.expectSnapshot(file)
}
