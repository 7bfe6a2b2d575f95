package oracle

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"annulus.dev/tests/etcd/servers"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// move is an etcd, and a store that it moves into.
type move struct {
	*testing.T
	etcd, store    *servers.Store
	source, target *clientv3.Client
}

func connect(t *testing.T, config clientv3.Config) *clientv3.Client {
	config.Logger, config.DialTimeout = zap.NewNop(), servers.Patience
	client := must(clientv3.New(config))
	t.Cleanup(func() { client.Close() })
	return client
}

func newMove(t *testing.T, certificate ...string) move {
	etcd := must(servers.StartEtcd(tool(t, "go.etcd.io/etcd/server/v3"), certificate...))
	etcd.StopAfter(t)
	store := servers.ForTest(t)
	source, target := connect(t, clientv3.Config{Endpoints: etcd.Addresses()}), connect(t, clientv3.Config{Endpoints: store.Addresses()})
	return move{t, etcd, store, source, target}
}

// fill writes keys with several versions, two leases with keys, and one without.
func (m move) fill(keys int) {
	leases := []clientv3.LeaseID{0, 0, 0, must(m.source.Grant(m.Context(), 600)).ID, must(m.source.Grant(m.Context(), 900)).ID}
	must(m.source.Grant(m.Context(), 300))
	for _, count := range []int{keys, keys / 3} {
		for first := 0; first < count; first += 100 {
			var puts []clientv3.Op
			for n := first; n < min(count, first+100); n++ {
				puts = append(puts, clientv3.OpPut(fmt.Sprint("key/", n), strings.Repeat("v", n%700), clientv3.WithLease(leases[n%5])))
			}
			must(m.source.Txn(m.Context()).Then(puts...).Commit())
		}
	}
	must(m.source.Put(m.Context(), "\x00", "the lowest key"))
	must(m.source.Put(m.Context(), "\xff\xff"+strings.Repeat("k", 30_000), strings.Repeat("\x00", 1<<20)))
	must(m.source.Delete(m.Context(), "key/7", clientv3.WithPrefix()))
}

// content lists all keys with their fields, and all leases.
func (m move) content(client *clientv3.Client) (lines []string, revision int64) {
	all := must(client.Get(m.Context(), "\x00", clientv3.WithFromKey()))
	for _, item := range all.Kvs {
		lines = append(lines, item.String())
	}
	for _, lease := range must(client.Leases(m.Context())).Leases {
		state := must(client.TimeToLive(m.Context(), lease.ID, clientv3.WithAttachedKeys()))
		lines = append(lines, fmt.Sprint("lease ", lease.ID, state.GrantedTTL, len(state.Keys)))
	}
	slices.Sort(lines)
	return lines, all.Header.Revision
}

func (m move) expectEqualSides() {
	m.Helper()
	source, sourceRevision := m.content(m.source)
	target, revision := m.content(m.target)
	if !slices.Equal(source, target) || revision <= sourceRevision {
		m.Fatalf("the source has %d items at revision %d, and the keyspace has other %d at %d", len(source), sourceRevision, len(target), revision)
	}
}

func (m move) command(arguments ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(m.Context(), 2*servers.Patience)
	m.Cleanup(cancel)
	fixed := []string{"keyspaces", "import", "default", "--endpoint", strings.Join(m.store.Addresses(), ",")}
	return exec.CommandContext(ctx, os.Getenv("ANNULUS_BIN"), append(fixed, arguments...)...)
}

func (m move) expect(code int, text string, arguments ...string) {
	m.Helper()
	command := m.command(arguments...)
	if output, _ := command.CombinedOutput(); command.ProcessState.ExitCode() != code || !strings.Contains(string(output), text) {
		m.Fatalf("%s: %s\n%s", arguments, command.ProcessState, output)
	}
}

// follow starts an import with --follow. `await` reads its messages up to one with this text.
func (m move) follow() (command *exec.Cmd, input io.Writer, await func(string)) {
	command = m.command("--from", m.etcd.Addresses()[0], "--follow")
	input, lines := must(command.StdinPipe()), bufio.NewScanner(must(command.StderrPipe()))
	if err := command.Start(); err != nil {
		m.Fatal(err)
	}
	return command, input, func(text string) {
		m.Helper()
		for lines.Scan() {
			if m.Log(lines.Text()); strings.Contains(lines.Text(), text) {
				return
			}
		}
		m.Fatalf("the import has ended before %q", text)
	}
}

// churn changes and compacts the source until the returned function is called.
func (m move) churn() (stop func()) {
	ctx, cancel := context.WithCancel(m.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for n := 0; ctx.Err() == nil; n++ {
			put, remove := clientv3.OpPut(fmt.Sprint("key/", n*37%9000), fmt.Sprint(n)), clientv3.OpDelete(fmt.Sprint("key/", n*37%9000+1))
			if response, err := m.source.Txn(m.Context()).Then(put, remove).Commit(); err == nil && n%20 == 0 {
				_, _ = m.source.Compact(m.Context(), response.Header.Revision)
			}
			time.Sleep(5 * time.Millisecond)
		}
	})
	return func() { cancel(); running.Wait() }
}

func check(t *testing.T, errors ...error) {
	t.Helper()
	for _, err := range errors {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestImportKeepsRevisionsAndLeasesAndReplacesNothingWithoutConsent(t *testing.T) {
	m := newMove(t)
	from := "--from=" + m.etcd.Addresses()[0]
	m.fill(5000)
	must(m.target.Put(m.Context(), "earlier", "data"))
	m.expect(1, "is not empty", from)
	m.expect(1, "exceeds the quota of 1MiB", from, "--replace", "--quota=1MiB")
	if found := must(m.target.Get(m.Context(), "", clientv3.WithPrefix())); found.Count != 1 {
		t.Fatalf("clients see %d keys of an unfinished import", found.Count)
	}
	must(m.source.Delete(m.Context(), "key/1", clientv3.WithPrefix()))
	m.expect(0, "continuing an import that has", from, "--replace")
	m.expectEqualSides()
	m.expect(1, "exceeds the quota", from, "--replace", "--quota=1MiB")
	m.expect(0, "removed the unfinished import", "--cancel")
	m.expect(0, "no unfinished import", "--cancel")
	m.expectEqualSides()
}

func TestImportFollowsThroughCompactionsKillsAndAnInterruption(t *testing.T) {
	m := newMove(t)
	m.fill(8000)
	stop := m.churn()
	defer stop()
	first, _, await := m.follow()
	await("following")
	check(t, first.Process.Kill())
	_ = first.Wait()

	second, input, await := m.follow()
	await("continuing an import")
	await("lag: ")
	// The events of this time are compacted when the watch starts again.
	check(t, second.Process.Signal(syscall.SIGSTOP), m.etcd.Members[0].Signal(syscall.SIGTERM), m.etcd.Members[0].Wait())
	check(t, m.etcd.Members[0].Start(), m.etcd.Members[0].AwaitReads(), m.store.Members[0].Kill())
	must(m.source.Delete(m.Context(), "key/2", clientv3.WithPrefix()))
	_, _ = m.source.Compact(m.Context(), must(m.source.Put(m.Context(), "after", "restart")).Header.Revision)
	check(t, second.Process.Signal(syscall.SIGCONT))
	await("the source has compacted changes")
	must(io.WriteString(input, "switch\n"))
	await("waiting until the clients of the source stop writing")
	stop()
	await("comparing")
	check(t, second.Wait())
	m.expectEqualSides()
}

func TestImportFailsIfAnotherOneHasFinished(t *testing.T) {
	m := newMove(t)
	m.fill(100)
	first, input, await := m.follow()
	await("following")
	m.expect(0, "equals the source", "--from", m.etcd.Addresses()[0])
	_, _ = io.WriteString(input, "switch\n")
	await("another command has ")
	if first.Wait() == nil {
		t.Fatal("the first import has succeeded")
	}
}

func TestImportNoticesMistakesOfItsUser(t *testing.T) {
	m := newMove(t)
	from := "--from=" + m.etcd.Addresses()[0]
	m.expect(1, "the source has no keys", from, "--replace")
	m.expect(2, "different clusters", from+","+m.store.Addresses()[0])
	m.fill(100)
	replaced, _, await := m.follow()
	await("following")
	second, input, awaitSecond := m.follow()
	await("another command has continued")
	_ = replaced.Wait()

	keyspaces := func(arguments ...string) string {
		arguments = append(append([]string{"keyspaces"}, arguments...), "--endpoint", m.store.Addresses()[0])
		return string(must(exec.CommandContext(t.Context(), os.Getenv("ANNULUS_BIN"), arguments...).Output()))
	}
	must(m.target.Get(m.Context(), "creates the keyspace"))
	keyspaces("change", "default", "--quota=77MiB")
	must(io.WriteString(input, "switch\n"))
	awaitSecond("comparing")
	check(t, second.Wait())
	if list := keyspaces(); !strings.Contains(list, "77.00 MiB") {
		t.Fatalf("the import has reverted the quota:\n%s", list)
	}
	defer m.churn()()
	m.expect(0, "the source is still changing", from, "--replace")
}

// relay forwards connections to the source, and cuts each after `limit` bytes of responses. It notes the largest gRPC message.
func (m move) relay(limit int64) (address string, largest *atomic.Uint32) {
	listener, largest := must(net.Listen("tcp", "127.0.0.1:0")), new(atomic.Uint32)
	m.Cleanup(func() { listener.Close() })
	number := func(bigEndian []byte) uint32 { return uint32(new(big.Int).SetBytes(bigEndian).Uint64()) }
	forward := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", m.etcd.Addresses()[0])
		if err != nil {
			return
		}
		defer server.Close()
		go func() { _, _ = io.Copy(server, client); server.Close() }()
		frames, started := io.TeeReader(io.LimitReader(server, limit), client), map[string]bool{}
		for head := make([]byte, 9); ; {
			if _, err := io.ReadFull(frames, head); err != nil {
				return
			}
			body := make([]byte, number(head[:3]))
			if _, err := io.ReadFull(frames, body); err != nil {
				return
			}
			// The first DATA frame of a stream starts with the length of its message.
			if stream := string(head[5:]); head[3] == 0 && len(body) >= 5 && !started[stream] {
				started[stream] = true
				largest.Store(max(largest.Load(), number(body[1:5])))
			}
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go forward(client)
		}
	}()
	return listener.Addr().String(), largest
}

func TestImportReadsSmallPagesAndPassesALinkThatBreaks(t *testing.T) {
	m, value := newMove(t), strings.Repeat("v", 50_000)
	m.fill(3000)
	for n := range 200 {
		must(m.source.Put(m.Context(), fmt.Sprint("large/", n), value))
	}
	address, largest := m.relay(1 << 40)
	m.expect(0, "equals the source", "--from", address)
	m.expectEqualSides()
	// The large values have 10 MB together. A comparison reads up to 4 MiB at once.
	if largest.Load() > 5<<20 {
		t.Fatalf("a page had %d bytes", largest.Load())
	}
	address, _ = m.relay(1_300_000)
	m.expect(0, "equals the source", "--from", address, "--replace")
	m.expectEqualSides()
}

// restore replaces the source with an etcd that is restored from a snapshot. It returns its data folder.
func (m *move) restore(file, options string) (data string) {
	folder := m.TempDir()
	script := fmt.Sprintf(`#!/bin/sh -e
export ETCD_DATA_DIR='%s/data'
[ -d "$ETCD_DATA_DIR" ] || '%s' snapshot restore '%s' %s --data-dir="$ETCD_DATA_DIR" \
  --initial-cluster="$ETCD_INITIAL_CLUSTER" --initial-advertise-peer-urls="$ETCD_INITIAL_ADVERTISE_PEER_URLS"
exec '%s'
`, folder, tool(m, "etcdutl"), file, options, tool(m, "go.etcd.io/etcd/server/v3"))
	check(m.T, os.WriteFile(filepath.Join(folder, "etcd"), []byte(script), 0o700))
	m.etcd = must(servers.StartEtcd(filepath.Join(folder, "etcd")))
	m.etcd.StopAfter(m)
	m.source = connect(m.T, clientv3.Config{Endpoints: m.etcd.Addresses()})
	return filepath.Join(folder, "data")
}

// save writes a snapshot of the source.
func (m move) save() string {
	return m.saveFrom(m.etcd.Addresses()[0])
}

func (m move) saveFrom(address string) string {
	file := filepath.Join(m.TempDir(), "snapshot.db")
	must(exec.CommandContext(m.Context(), tool(m, "etcdctl"), "--endpoints", address, "snapshot", "save", file).Output())
	return file
}

// expectSnapshot imports a file, and compares the keyspace with the source.
func (m move) expectSnapshot(file string) {
	m.Helper()
	_, revision := m.content(m.source)
	m.expect(0, fmt.Sprintf("equals the source at revision %d,", revision), "--from-snapshot", file, "--replace")
	m.expectEqualSides()
}

func TestImportOfASnapshotEqualsARestoredEtcd(t *testing.T) {
	m := newMove(t)
	m.fill(5000)
	must(m.source.Compact(m.Context(), 60))
	// The next import continues this one, which has other keys and leases.
	m.expect(1, "exceeds the quota", "--from", m.etcd.Addresses()[0], "--quota=2MiB")
	must(m.source.Delete(m.Context(), "key/1", clientv3.WithPrefix()))
	must(m.source.Revoke(m.Context(), must(m.source.Leases(m.Context())).Leases[0].ID))
	must(m.source.Put(m.Context(), "key/10", "created again"))
	must(m.source.Delete(m.Context(), "key/20"))
	file := m.save()
	m.expect(0, "continuing an import", "--from-snapshot", file)
	m.expectEqualSides()
	m.expect(1, "is not empty", "--from-snapshot", file)

	data := m.restore(file, "--bump-revision=1000 --mark-compacted")
	m.expect(0, "equals the source", "--from-snapshot", file, "--replace")
	m.expectEqualSides()
	m.expectSnapshot(m.save())

	// The file of a member has no checksum, and ends with unused space.
	must(m.source.Put(m.Context(), "later", "put"))
	must(m.source.Compact(m.Context(), must(m.source.Delete(m.Context(), "key/3", clientv3.WithPrefix())).Header.Revision, clientv3.WithCompactPhysical()))
	member, copied := m.etcd.Members[0], filepath.Join(t.TempDir(), "db")
	check(t, member.Signal(syscall.SIGTERM), member.Wait())
	check(t, os.WriteFile(copied, must(os.ReadFile(filepath.Join(data, "member/snap/db"))), 0o600))
	check(t, member.Start(), member.AwaitReads())
	m.expect(0, "has no checksum", "--from-snapshot", copied, "--replace")
	m.expectSnapshot(copied)
}

func TestImportOfADamagedSnapshotChangesNothing(t *testing.T) {
	m := newMove(t)
	m.expect(1, "the source has no keys", "--from-snapshot", m.save(), "--replace")
	m.fill(100)
	file := m.save()
	intact := must(os.ReadFile(file))
	expect := func(code int, text string, content []byte) {
		t.Helper()
		check(t, os.WriteFile(file, content, 0o600))
		m.expect(code, text, "--from-snapshot", file)
	}
	expect(6, "does not match its SHA-256", bytes.ReplaceAll(intact, []byte("the lowest key"), []byte("the lowest kex")))
	expect(6, "it ends after 65536 of", intact[:65536])
	expect(2, "not a snapshot of etcd", intact[100:])
	m.expect(2, "not a regular file", "--from-snapshot", filepath.Dir(file))
	m.expect(2, "No such file", "--from-snapshot", file+".missing")
	m.expect(2, "cannot be used with", "--from-snapshot", file, "--follow")
	m.expect(0, "no unfinished import", "--cancel")
}

// certificate writes a CA, and a certificate for loopback and the user root. It returns the files of the certificate, its key and the CA.
func certificate(t *testing.T) (files []string) {
	folder, caKey, key := t.TempDir(), must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := func(name string) *x509.Certificate {
		return &x509.Certificate{
			SerialNumber: big.NewInt(int64(len(name))), Subject: pkix.Name{CommonName: name}, IsCA: name == "ca", BasicConstraintsValid: true,
			NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		}
	}
	for index, block := range []pem.Block{
		{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, template("root"), template("ca"), key.Public(), caKey))},
		{Type: "EC PRIVATE KEY", Bytes: must(x509.MarshalECPrivateKey(key))},
		{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, template("ca"), template("ca"), caKey.Public(), caKey))},
	} {
		files = append(files, filepath.Join(folder, fmt.Sprint(index, ".pem")))
		check(t, os.WriteFile(files[index], pem.EncodeToMemory(&block), 0o600))
	}
	return files
}

func TestImportLogsInWithACertificateOrAPassword(t *testing.T) {
	files := certificate(t)
	m, password := newMove(t, files...), filepath.Join(t.TempDir(), "password")
	m.fill(300)
	must(m.source.UserAdd(m.Context(), "root", "secret"))
	must(m.source.UserGrantRole(m.Context(), "root", "root"))
	must(m.source.AuthEnable(m.Context()))
	m.source = connect(t, clientv3.Config{Endpoints: m.etcd.Addresses(), Username: "root", Password: "secret"})
	plain, secure := "--from="+m.etcd.Addresses()[0], "--from=https://"+m.etcd.TLSAddress
	m.expect(1, "Pass --from-user", plain)
	m.expect(4, "--from-ca", "--from="+m.etcd.TLSAddress)
	m.expect(4, "--from-cert", secure, "--from-ca", files[2])
	check(t, os.WriteFile(password, []byte("wrong\n"), 0o600))
	m.expect(1, "invalid user ID or password", plain, "--from-user=root", "--from-password-file", password)
	check(t, os.WriteFile(password, []byte("secret\r\n"), 0o600))
	m.expect(0, "equals the source", plain, "--from-user=root", "--from-password-file", password)
	must(m.source.Put(m.Context(), "second", "import"))
	m.expect(0, "equals the source", secure, "--replace", "--from-ca", files[2], "--from-cert", files[0], "--from-cert-key", files[1])
	m.expectEqualSides()
}

func TestEtcdctlMirrorsAKeyspaceIntoAnEtcd(t *testing.T) {
	m := newMove(t)
	m.source, m.target = m.target, m.source
	m.fill(2500)
	mirror := exec.CommandContext(t.Context(), tool(t, "etcdctl"), "--endpoints", m.store.Addresses()[0], "make-mirror", m.etcd.Addresses()[0])
	check(t, mirror.Start())
	values := func(client *clientv3.Client) (lines []string) {
		for _, item := range must(client.Get(m.Context(), "\x00", clientv3.WithFromKey())).Kvs {
			lines = append(lines, string(item.Key)+"="+string(item.Value))
		}
		return lines
	}
	for round := range 2 {
		check(t, servers.Until(func() error {
			if source, target := values(m.source), values(m.target); !slices.Equal(source, target) {
				return fmt.Errorf("round %d: the keyspace has %d keys, and the etcd has other %d", round, len(source), len(target))
			}
			return nil
		}))
		must(m.source.Delete(m.Context(), "key/21", clientv3.WithPrefix()))
		must(m.source.Put(m.Context(), "later", "change"))
	}
}
