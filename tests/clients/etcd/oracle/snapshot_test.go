package oracle

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// expectRestored compares the keyspace with an etcd that is restored from a file.
func (m *move) expectRestored(file string) {
	m.Helper()
	// This also checks the trees and the pages of the file.
	if output, err := exec.CommandContext(m.Context(), tool(m, "etcdutl"), "snapshot", "status", file).CombinedOutput(); err != nil {
		m.Fatalf("%v: %s", err, output)
	}
	m.restore(file, "")
	expected, expectedRevision := m.content(m.target)
	if found, revision := m.content(m.source); !slices.Equal(found, expected) || revision != expectedRevision {
		m.Fatalf("the keyspace has %d items at revision %d, and the etcd has other %d at %d", len(expected), expectedRevision, len(found), revision)
	}
}

func TestASnapshotGoesFromEtcdToAKeyspaceAndBack(t *testing.T) {
	m := newMove(t)
	check(t, m.store.Grow())
	m.fill(5000)
	m.expectSnapshot(m.save())
	for n := range 150 {
		must(m.target.Put(m.Context(), fmt.Sprint("large/", n%130), strings.Repeat("v", 130_000+n)))
	}
	must(m.target.Put(m.Context(), "key/10", "changed"))
	must(m.target.Delete(m.Context(), "key/2", clientv3.WithPrefix()))
	var files []string
	for _, address := range append(m.store.Addresses(), must(m.store.StartSidecar())) {
		files = append(files, m.saveFrom(address))
		if !slices.Equal(must(os.ReadFile(files[0])), must(os.ReadFile(files[len(files)-1]))) {
			t.Fatalf("%s returns another file than the first member", address)
		}
	}
	m.expectRestored(files[0])

	// The etcd changes, splits and frees the pages of the file. Its own snapshot must still be intact.
	must(m.source.Revoke(m.Context(), must(m.source.Leases(m.Context())).Leases[0].ID))
	must(m.source.Delete(m.Context(), "large/1", clientv3.WithPrefix()))
	m.fill(1000)
	must(m.source.Compact(m.Context(), must(m.source.Put(m.Context(), "last", "put")).Header.Revision, clientv3.WithCompactPhysical()))
	file := m.save()
	must(exec.CommandContext(m.Context(), tool(m, "etcdutl"), "snapshot", "status", file).Output())
	m.expectSnapshot(file)
}

func TestASnapshotHasOneRevisionWhileTheKeyspaceChanges(t *testing.T) {
	m := newMove(t)
	m.expectRestored(m.saveFrom(m.store.Addresses()[0]))
	for n := range 300 {
		must(m.target.Put(m.Context(), fmt.Sprint("key/", n), strings.Repeat("v", 100_000)))
	}
	expected, expectedRevision := m.content(m.target)
	stream := must(m.target.SnapshotWithVersion(m.Context())).Snapshot
	defer stream.Close()
	must(m.target.Delete(m.Context(), "key/2", clientv3.WithPrefix()))
	must(m.target.Put(m.Context(), "key/199", "changed"))
	file := filepath.Join(t.TempDir(), "snapshot.db")
	check(t, os.WriteFile(file, must(io.ReadAll(stream)), 0o600))
	m.restore(file, "")
	if found, revision := m.content(m.source); !slices.Equal(found, expected) || revision != expectedRevision {
		t.Fatalf("the etcd has %d items at revision %d", len(found), revision)
	}
}

func TestASnapshotInJSONIsTheSameFile(t *testing.T) {
	m := newMove(t)
	must(m.target.Put(m.Context(), "key", strings.Repeat("v", 200_000)))
	for _, address := range []string{m.store.Addresses()[0], must(m.store.StartSidecar())} {
		response := must(http.Post("http://"+address+"/v3/maintenance/snapshot", "application/json", strings.NewReader("{}")))
		defer response.Body.Close()
		var file []byte
		lines := bufio.NewScanner(response.Body)
		for lines.Buffer(nil, 1<<20); lines.Scan(); {
			var line struct{ Result struct{ Blob []byte } }
			check(t, json.Unmarshal(lines.Bytes(), &line))
			file = append(file, line.Result.Blob...)
		}
		if !slices.Equal(file, must(os.ReadFile(m.saveFrom(address)))) {
			t.Fatalf("%s returns another file of %d bytes in JSON: %v", address, len(file), lines.Err())
		}
	}
}
