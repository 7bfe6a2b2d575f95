//go:build linux

package annulus

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

func TestAStoreWithTLS(t *testing.T) {
	store, ctx := startStore(t, "--tls")

	// With TLS 1.3, the alert arrives while the client writes the request. The failed write must not hide the alert.
	t.Run("a rejected certificate is reported while the request is being sent", func(t *testing.T) {
		folder := t.TempDir()
		if output, err := exec.CommandContext(ctx, os.Getenv("ANNULUS_BIN"), "certs", "--dir", folder, "--user", "alice").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		files := Credentials{CA: store.credentials.CA, Cert: filepath.Join(folder, "user-alice.crt"), CertKey: filepath.Join(folder, "user-alice.key")}
		foreign := must(NewWithCredentials(files, store.endpoints...))(t)
		for range 20 {
			for _, value := range [][]byte{nil, make([]byte, 1<<20)} {
				expectError(t, errorOf(foreign.Put(ctx, "a", value)), ErrAccessDenied, "rejected the client certificate")
			}
		}
	})

	t.Run("one endpoint is enough", func(t *testing.T) {
		client := must(NewWithCredentials(store.credentials, store.endpoints[0]))(t).WithTimeout(liveLimit)
		defer client.Close()
		lock := must(client.Lock(ctx, "job"))(t)
		awaitDiscovery(t, client)
		if err := store.signal(0, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		for i := range 20 {
			must(lock.Put(ctx, strconv.Itoa(i), nil))(t)
		}
		if err := lock.Release(); err != nil {
			t.Error(err)
		}
	})
}
