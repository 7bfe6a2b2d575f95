//go:build linux

package annulus

import (
	"context"
	"encoding/pem"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const aliceRule = "spec: {subjects: [{user: alice}], allow: [{keys: alice/, can: [read, write]}, {locks: alice-, can: [hold]}]}"

// tlsStore is a store of `annulus dev --tls`. The user alice has some rights, and bob has none.
type tlsStore struct {
	*liveStore
	ctx context.Context
}

func TestAStoreWithTLS(t *testing.T) {
	store, ctx := startWatchedStore(t, "--tls")
	s := tlsStore{store, ctx}
	t.Setenv("ANNULUS_ENDPOINT", "https://"+s.endpoints[0])
	t.Setenv("ANNULUS_CA", s.credentials.CA)
	t.Setenv("ANNULUS_TOKEN_FILE", s.credentials.TokenFile)
	for _, arguments := range [][]string{
		{"certs", "--dir", s.file("."), "--user", "alice", "--user", "bob"},
		{"certs", "--dir", s.file("foreign"), "--user", "alice"},
		{"access", "apply", "--file", replaceFile(t, s.file("alice.yaml"), []byte(aliceRule))},
	} {
		if output, err := exec.CommandContext(ctx, os.Getenv("ANNULUS_BIN"), arguments...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", strings.Join(arguments, " "), err, output)
		}
	}
	t.Run("the environment configures the client", func(t *testing.T) { must(must(New())(t).Put(ctx, "a", nil))(t) })
	t.Run("denials name their cause", s.checkDenials)
	t.Run("a rejected certificate is reported while the request is being sent", s.checkRejectionDuringUpload)
	t.Run("locks need only the right hold", s.checkHold)
	t.Run("a watch needs the right read or inspect", s.checkWatch)
	t.Run("a changed token is used, and an empty one is ignored", s.checkTokenRotation)
	t.Run("a changed certificate is used once its key matches", s.checkCertificateRotation)
	t.Run("an endpoint with a foreign certificate is skipped", s.checkForeignEndpoint)
	t.Run("an unknown outcome stays unknown after a certificate error", s.checkUnknownOutcome)
}

func (s tlsStore) file(name string) string {
	return filepath.Join(filepath.Dir(s.credentials.CA), name)
}

func (s tlsStore) replace(t *testing.T, name, source string) {
	replaceFile(t, s.file(name), must(os.ReadFile(s.file(source)))(t))
}

func (s tlsStore) with(t *testing.T, credentials Credentials) *Client {
	return must(NewWithCredentials(credentials, s.endpoints...))(t)
}

func (s tlsStore) certified(t *testing.T, name string) *Client {
	return s.with(t, Credentials{CA: s.credentials.CA, Cert: s.file(name + ".crt"), CertKey: s.file(name + ".key")})
}

func (s tlsStore) checkDenials(t *testing.T) {
	for client, expected := range map[*Client]string{
		s.with(t, Credentials{}):                                   "tls-required",
		s.with(t, Credentials{CA: s.credentials.CA}):               "unauthenticated",
		s.certified(t, "user-bob"):                                 "forbidden",
		s.certified(t, "foreign/user-alice"):                       "rejected the client certificate",
		s.with(t, Credentials{TokenFile: s.credentials.TokenFile}): "TLS handshake failed",
	} {
		expectError(t, errorOf(client.Put(s.ctx, "alice/a", nil)), ErrAccessDenied, expected)
		expectError(t, errorOf(client.Touch(s.ctx, "alice/a", time.Second)), ErrAccessDenied, expected)
		expectError(t, errorOf(client.Lock(s.ctx, "alice-a", Wait(Forever))), ErrAccessDenied, expected)
	}
}

// With TLS 1.3, the alert arrives while the client writes the request. The failed write must not hide the alert.
func (s tlsStore) checkRejectionDuringUpload(t *testing.T) {
	foreign := s.certified(t, "foreign/user-alice")
	for range 20 {
		for _, value := range [][]byte{nil, make([]byte, 1<<20)} {
			expectError(t, errorOf(foreign.Put(s.ctx, "alice/a", value)), ErrAccessDenied, "rejected the client certificate")
		}
	}
}

func (s tlsStore) checkHold(t *testing.T) {
	alice := s.certified(t, "user-alice")
	lock := must(alice.Lock(s.ctx, "alice-a"))(t)
	must(lock.Put(s.ctx, "alice/a", nil))(t)
	_, err := alice.Lock(s.ctx, "alice-a", Wait(100*time.Millisecond))
	if failed := (*Error)(nil); !errors.As(err, &failed) || failed.Kind != ErrLockHeld || failed.Holder != nil {
		t.Errorf("got %v, want ErrLockHeld without a holder", err)
	}
	if err := errors.Join(lock.renewOnce(defaultTimeout), lock.Release()); err != nil {
		t.Error(err)
	}
}

func (s tlsStore) checkWatch(t *testing.T) {
	alice := s.certified(t, "user-alice")
	watch := watchOf(t, alice, Key("alice/watched"))
	must(alice.Put(s.ctx, "alice/watched", nil))(t)
	nextChange[*PutEvent](t, watch)
	expectError(t, errorOf(alice.Watch(s.ctx, LockName("alice-a"))), ErrAccessDenied, "forbidden")
	expectError(t, errorOf(s.certified(t, "user-bob").Watch(s.ctx, Prefix("alice/"))), ErrAccessDenied, "forbidden")
	expectError(t, errorOf(s.certified(t, "foreign/user-alice").Watch(s.ctx)), ErrAccessDenied, "rejected the client certificate")
}

func (s tlsStore) checkTokenRotation(t *testing.T) {
	token := replaceFile(t, s.file("token"), []byte("wrong\n"))
	client := s.with(t, Credentials{CA: s.credentials.CA, TokenFile: token})
	expectError(t, errorOf(client.Put(s.ctx, "a", nil)), ErrAccessDenied, "unauthenticated")
	for _, content := range [][]byte{must(os.ReadFile(s.credentials.TokenFile))(t), nil} {
		replaceFile(t, token, content)
		must(client.Put(s.ctx, "a", nil))(t)
	}
}

func (s tlsStore) checkCertificateRotation(t *testing.T) {
	s.replace(t, "own.crt", "user-alice.crt")
	s.replace(t, "own.key", "user-alice.key")
	client := s.certified(t, "own")
	s.replace(t, "own.crt", "user-bob.crt")
	must(client.Put(s.ctx, "alice/a", nil))(t)
	s.replace(t, "own.key", "user-bob.key")
	expectError(t, errorOf(client.Put(s.ctx, "alice/a", nil)), ErrAccessDenied, "forbidden")
}

func (s tlsStore) checkForeignEndpoint(t *testing.T) {
	foreign := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the token was sent") }))
	defer foreign.Close()
	client := must(NewWithCredentials(s.credentials, foreign.URL, s.endpoints[0]))(t)
	must(client.Put(s.ctx, "a", nil))(t)
}

func (s tlsStore) checkUnknownOutcome(t *testing.T) {
	bundle, otherCA := s.file("bundle"), must(os.ReadFile(s.credentials.CA))(t)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		replaceFile(t, bundle, otherCA)
		disconnects(w, r)
	}))
	defer server.Close()
	replaceFile(t, bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	client := must(NewWithCredentials(Credentials{CA: bundle}, server.URL))(t)
	expectError(t, errorOf(client.Put(s.ctx, "a", nil)), ErrOutcomeUnknown, "TLS handshake failed")
}
