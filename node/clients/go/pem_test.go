package annulus

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// authority is a certificate with its key.
type authority struct {
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
}

// issue returns a certificate for 127.0.0.1. Without an issuer, it signs itself.
func issue(t *testing.T, name string, issuer *authority) *authority {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: name != "member", BasicConstraintsValid: true,
	}
	issuer = cmp.Or(issuer, &authority{template, key})
	signed := must(x509.CreateCertificate(rand.Reader, template, issuer.certificate, key.Public(), issuer.key))(t)
	return &authority{must(x509.ParseCertificate(signed))(t), key}
}

func (a *authority) text() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.certificate.Raw}))
}

func TestCAFilesHaveTheFormsOfTheCommandLine(t *testing.T) {
	root := issue(t, "root", nil)
	own, sibling := issue(t, "own", root), issue(t, "sibling", root)
	member := issue(t, "member", own)
	server := httptest.NewUnstartedServer(stored())
	server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{member.certificate.Raw, own.certificate.Raw}, PrivateKey: member.key}}}
	server.StartTLS()
	defer server.Close()
	get := func(text string) error {
		files := Credentials{CA: replaceFile(t, filepath.Join(t.TempDir(), "ca"), []byte(text))}
		return errorOf(must(NewWithCredentials(files, server.URL))(t).Get(context.Background(), "a"))
	}
	for name, text := range map[string]string{
		"root":            root.text(),
		"intermediate":    own.text(),
		"bundle":          "Subject: sibling\n" + sibling.text() + "\n# own\n" + own.text() + "the end",
		"Windows":         "\uFEFF" + strings.ReplaceAll(own.text(), "\n", "\r\n"),
		"only returns":    strings.ReplaceAll(own.text(), "\n", "\r"),
		"text at the end": strings.TrimSpace(own.text()) + " # own\n",
	} {
		if err := get(text); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	expectError(t, get(sibling.text()), ErrAccessDenied, "TLS handshake failed")
}
