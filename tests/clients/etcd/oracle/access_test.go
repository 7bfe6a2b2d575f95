package oracle

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"math/big"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"annulus.dev/tests/etcd/servers"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

// secured is a store that requires TLS and credentials. `owner` may use the whole keyspace.
type secured struct {
	*testing.T
	store  *servers.Store
	folder string
	owner  *clientv3.Client
}

func newSecured(t *testing.T) secured {
	s := secured{T: t, folder: t.TempDir()}
	s.store = must(servers.StartSecured(s.folder))
	s.store.StopAfter(t)
	s.owner = s.withCertificate("programs")
	return s
}

// run runs a command whose last argument is a file with this content.
func (s secured) run(content string, arguments ...string) {
	file := filepath.Join(s.folder, "input")
	check(s.T, os.WriteFile(file, []byte(content), 0o600), s.store.Run(0, append(arguments, file)...))
}

func (s secured) config(certificates ...tls.Certificate) clientv3.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(filepath.Join(s.folder, "ca.crt"))))
	return clientv3.Config{Endpoints: s.store.Addresses()[:1], TLS: &tls.Config{RootCAs: roots, Certificates: certificates}}
}

func (s secured) withCertificate(commonName string, uris ...*url.URL) *clientv3.Client {
	return connect(s.T, s.config(s.certificate(commonName, uris...)))
}

// certificate returns a new certificate of the store's CA.
func (s secured) certificate(commonName string, uris ...*url.URL) tls.Certificate {
	ca := must(tls.LoadX509KeyPair(filepath.Join(s.folder, "ca.crt"), filepath.Join(s.folder, "ca.key")))
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: commonName, Organization: []string{"tests"}}, URIs: uris,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	signed := must(x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey))
	return tls.Certificate{Certificate: [][]byte{signed}, PrivateKey: key}
}

func failure[T any](_ T, err error) error {
	return err
}

// rights returns the results of requests as a text, with + for a success and - for a missing right.
func rights(t *testing.T, client, owner *clientv3.Client) string {
	ctx, prefix := t.Context(), clientv3.WithPrefix()
	own, foreign := must(client.Grant(ctx, 600)).ID, must(owner.Grant(ctx, 600)).ID
	must(owner.Put(ctx, "/secret", "", clientv3.WithLease(foreign)))
	watch := func(key string) error {
		response := <-client.Watch(clientv3.WithRequireLeader(ctx), key, prefix, clientv3.WithCreatedNotify())
		return response.Err()
	}
	nested := func(operation clientv3.Op) error {
		return failure(client.Txn(ctx).Else(clientv3.OpTxn(nil, nil, []clientv3.Op{operation})).Commit())
	}
	var text strings.Builder
	for _, group := range [][]error{
		{failure(client.Put(ctx, "/rw/a", "")), failure(client.Put(ctx, "/w/a", "")), failure(client.Put(ctx, "/r/a", "")), failure(client.Put(ctx, "/rw", ""))},
		{failure(client.Get(ctx, "/r/", prefix)), failure(client.Get(ctx, "/w/a")), failure(client.Get(ctx, "/r", prefix)), failure(client.Get(ctx, "/rw/", clientv3.WithFromKey()))},
		{failure(client.Put(ctx, "/rw/a", "", clientv3.WithPrevKV())), failure(client.Put(ctx, "/w/a", "", clientv3.WithPrevKV()))},
		{failure(client.Delete(ctx, "/w/", prefix)), failure(client.Delete(ctx, "/w/", prefix, clientv3.WithPrevKV())), failure(client.Delete(ctx, "/", prefix))},
		{nested(clientv3.OpGet("/r/a")), nested(clientv3.OpGet("/secret")), nested(clientv3.OpPut("/r/a", ""))},
		{failure(client.Txn(ctx).If(clientv3.Compare(clientv3.Value("/secret"), "=", "")).Commit())},
		{failure(client.Put(ctx, "/rw/a", "", clientv3.WithLease(own))), failure(client.Put(ctx, "/rw/a", "", clientv3.WithLease(foreign)))},
		{failure(client.Revoke(ctx, own)), failure(client.Revoke(ctx, foreign))},
		{watch("/r/"), watch("/w/")},
	} {
		text.WriteString(" ")
		for _, err := range group {
			switch {
			case err == nil:
				text.WriteString("+")
			case strings.Contains(err.Error(), rpctypes.ErrPermissionDenied.Error()):
				text.WriteString("-")
			default:
				t.Fatalf("after%s: %v", text.String(), err)
			}
		}
	}
	return text.String()
}

func TestTheImportedRolesOfAnEtcdGiveTheSameRights(t *testing.T) {
	m, s, ctx := newMove(t), newSecured(t), t.Context()
	must(m.source.Put(ctx, "key", ""))
	must(m.source.RoleAdd(ctx, "felix"))
	for prefix, kind := range map[string]clientv3.PermissionType{
		"/r/": clientv3.PermissionType(clientv3.PermRead), "/w/": clientv3.PermissionType(clientv3.PermWrite), "/rw/": clientv3.PermissionType(clientv3.PermReadWrite),
	} {
		must(m.source.RoleGrantPermission(ctx, "felix", prefix, clientv3.GetPrefixRangeEnd(prefix), kind))
	}
	must(m.source.RoleGrantPermission(ctx, "felix", "single", "", clientv3.PermissionType(clientv3.PermRead)))
	for user, role := range map[string]string{"node": "felix", "root": "root"} {
		must(m.source.UserAdd(ctx, user, "secret"))
		must(m.source.UserGrantRole(ctx, user, role))
	}
	printed := func(arguments ...string) string {
		_, rest, _ := strings.Cut(string(must(m.command(append(arguments, "--replace")...).CombinedOutput())), "password set`:\n")
		return rest[:strings.LastIndex(rest, "}")+1]
	}
	rules := printed("--from", m.etcd.Addresses()[0])
	if fromFile := printed("--from-snapshot", m.save()); fromFile != rules || !strings.Contains(rules, `the single key "single"`) {
		t.Fatalf("the running etcd has\n%s\nand its snapshot has\n%s", rules, fromFile)
	}
	s.run(rules, "access", "apply", "-f")
	must(m.source.AuthEnable(ctx))
	login := func(user string) *clientv3.Client {
		return connect(t, clientv3.Config{Endpoints: m.etcd.Addresses(), Username: user, Password: "secret"})
	}
	const expected = " ++-- +--- +- +-- +-- - +- +- +-"
	node := s.withCertificate("node")
	if inEtcd, found := rights(t, login("node"), login("root")), rights(t, node, s.withCertificate("root")); inEtcd != expected || found != expected {
		t.Fatalf("etcd has%s, and the keyspace has%s", inEtcd, found)
	}

	foreign := must(s.owner.Grant(ctx, 600)).ID
	revision := must(s.owner.Put(ctx, "/secret", "", clientv3.WithLease(foreign))).Header.Revision
	for name, err := range map[string]error{
		"Compact": failure(node.Compact(ctx, revision)), "Leases": failure(node.Leases(ctx)), "KeepAlive": failure(node.KeepAliveOnce(ctx, foreign)),
		"TimeToLive": failure(node.TimeToLive(ctx, foreign, clientv3.WithAttachedKeys())), "Snapshot": snapshotFailure(t, node),
	} {
		if err == nil || !strings.Contains(err.Error(), rpctypes.ErrPermissionDenied.Error()) {
			t.Errorf("%s: %v", name, err)
		}
	}
	own, renewals := must(node.Grant(ctx, 600)).ID, must(pb.NewLeaseClient(node.ActiveConnection()).LeaseKeepAlive(ctx))
	check(t, s.store.Members[0].Signal(syscall.SIGSTOP))
	for _, id := range []clientv3.LeaseID{own, own, foreign} {
		check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}))
	}
	check(t, s.store.Members[0].Signal(syscall.SIGCONT), failure(renewals.Recv()), failure(renewals.Recv()))
	if _, err := renewals.Recv(); !errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) {
		t.Errorf("the renewal of a foreign lease after two others: %v", err)
	}
	check(t, concurrency.NewMutex(must(concurrency.NewSession(node)), "/rw/lock").Lock(ctx))

	for name, sees := range map[string]bool{"node": false, "programs": true} {
		web := http.Client{Transport: &http.Transport{TLSClientConfig: s.config(s.certificate(name)).TLS}}
		response := must(web.Get("https://" + s.store.Addresses()[0] + "/v1/audit?keyspace=default&key=/secret"))
		if check(t, response.Body.Close()); (response.StatusCode != http.StatusForbidden) != sees {
			t.Errorf("the audit of another prefix for %s: %s", name, response.Status)
		}
	}

	events := node.Watch(ctx, "/r/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-events
	s.run("spec: {subjects: [{user: node}], allow: [{keyspace: default, keys: /rw/, can: [read]}]}", "access", "apply", "--name=default-felix", "-f")
	must(s.owner.Put(ctx, "/r/later", ""))
	if response := <-events; response.Err() == nil {
		t.Fatalf("a watch without its right has %v", response.Events)
	}
}

func snapshotFailure(t *testing.T, client *clientv3.Client) error {
	response, err := client.SnapshotWithVersion(t.Context())
	if err != nil {
		return err
	}
	return failure(io.ReadAll(response.Snapshot))
}

func TestCertificatesWithoutACommonNameGetTheirRules(t *testing.T) {
	s := newSecured(t)
	workload := must(url.Parse("spiffe://example.org/ns/shop/sa/orders"))
	clients := []*clientv3.Client{s.withCertificate("", workload), s.withCertificate(""), s.withCertificate("unknown", workload), s.withCertificate("system:keyspace:gone")}
	expect := func(key, expected string) {
		t.Helper()
		found := ""
		for _, client := range clients {
			found += map[bool]string{true: "+", false: "-"}[failure(client.Put(t.Context(), key, "")) == nil]
		}
		if found != expected {
			t.Errorf("%s: %s", key, found)
		}
	}
	s.run("spec: {subjects: [{user: '"+workload.String()+"'}], allow: [{keyspace: default, keys: orders/, can: [write]}]}", "access", "apply", "--name=orders", "-f")
	expect("orders/1", "+---")
	s.run("spec: {subjects: [{user: 'system:certificates'}], allow: [{keyspace: default, keys: all/, can: [write]}]}", "access", "apply", "--name=all", "-f")
	expect("orders/1", "+---")
	expect("all/1", "+++-")
}

func TestAPasswordWorksAtEveryMemberUntilItIsRemoved(t *testing.T) {
	s := newSecured(t)
	s.run(" chosen: ü\r\n", "access", "password", "set", "programs", "--file")
	config := s.config()
	config.Username, config.Password, config.Logger, config.DialTimeout = "programs", "chosen: ü", zap.NewNop(), servers.Patience
	if err := failure(clientv3.New(config)); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Fatalf("a wrong password: %v", err)
	}
	config.Password = " chosen: ü"
	client := connect(t, config)
	for _, address := range s.store.Addresses() {
		client.SetEndpoints(address)
		must(client.Put(t.Context(), "key", address))
	}
	check(t, s.store.Run(0, "access", "password", "remove", "programs"))
	if failure(client.Put(t.Context(), "key", "")) == nil {
		t.Fatal("the token of a removed password is accepted")
	}
}
