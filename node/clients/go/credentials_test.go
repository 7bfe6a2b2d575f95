package annulus

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var denials = []http.HandlerFunc{reports(401, "unauthenticated"), reports(403, "forbidden"), reports(400, "tls-required"), answers(403, "")}

// expectError checks the kind of an error, and a part of its problem or text.
func expectError(t *testing.T, err, kind error, part string) {
	t.Helper()
	if failed := (*Error)(nil); !errors.As(err, &failed) || failed.Kind != kind || !strings.Contains(failed.Problem+" "+err.Error(), part) {
		t.Fatalf("got %v, want %q with %q", err, kind, part)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// replaceFile replaces a file atomically, and returns its path.
func replaceFile(t *testing.T, path string, content []byte) string {
	t.Helper()
	if err := errors.Join(os.WriteFile(path+".next", content, 0o600), os.Rename(path+".next", path)); err != nil {
		t.Error(err)
	}
	return path
}

func TestOneHTTPSEndpointPreventsPlainHTTPForAll(t *testing.T) {
	fake := newEndpoint(t, stored())
	client, err := New(fake.address, "https://"+fake.address)
	if err != nil {
		t.Fatal(err)
	}
	expectError(t, errorOf(client.WithTimeout(300*time.Millisecond).Put(context.Background(), "a", nil)), ErrUnavailable, "")
}

func TestInvalidSettingsAreRejectedWithoutShowingTheToken(t *testing.T) {
	file := replaceFile(t, filepath.Join(t.TempDir(), "file"), []byte("SECRET\nSECRET"))
	for expected, err := range map[string]error{
		"use https://":               errorOf(NewWithCredentials(Credentials{TokenFile: file}, "http://127.0.0.1:1")),
		"cannot contain credentials": errorOf(New("https://a:SECRET@127.0.0.1:1")),
		"cannot read the token file": errorOf(NewWithCredentials(Credentials{TokenFile: "SECRET"}, "127.0.0.1:1")),
		"one line":                   errorOf(NewWithCredentials(Credentials{TokenFile: file}, "127.0.0.1:1")),
		"CA file":                    errorOf(NewWithCredentials(Credentials{CA: file}, "127.0.0.1:1")),
		"needs both":                 errorOf(NewWithCredentials(Credentials{Cert: file}, "127.0.0.1:1")),
		"and its key":                errorOf(NewWithCredentials(Credentials{Cert: file, CertKey: file}, "127.0.0.1:1")),
	} {
		expectError(t, err, ErrInvalidRequest, expected)
		if strings.Contains(err.Error(), "SECRET") {
			t.Errorf("the error contains the token: %v", err)
		}
	}
}
