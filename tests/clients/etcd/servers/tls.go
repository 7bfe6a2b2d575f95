package servers

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

const rule = `spec: {subjects: [{user: programs}], allow: [{keyspace: default, can: [read, write]}]}`

// StartSecured starts a store that requires TLS and credentials. The user `programs` may use the keyspace `default`.
// The folder gets ca.crt, that user's `token`, user-programs.crt and user-programs.key, and the same two files for `admin`.
func StartSecured(folder string) (*Store, error) {
	file := func(name string) string { return filepath.Join(folder, name) }
	if output, err := exec.Command(os.Getenv("ANNULUS_BIN"), "certs", "--dir", folder, "--user=programs").CombinedOutput(); err != nil {
		return nil, fmt.Errorf("creating certificates: %w\n%s", err, output)
	}
	if err := os.WriteFile(file("rule.yaml"), []byte(rule), 0o600); err != nil {
		return nil, err
	}
	store, err := StartTested("ANNULUS_TLS_CERT="+file("member.crt"), "ANNULUS_TLS_KEY="+file("member.key"), "ANNULUS_TLS_CA="+file("ca.crt"))
	if err != nil {
		return nil, err
	}
	store.certificates = folder
	for _, command := range [][]string{
		{"security", "set", "--tls-members=Required"},
		{"access", "apply", "--name=programs", "-f", file("rule.yaml")},
		{"access", "token", "create", "programs", "--file", file("token")},
		{"security", "set", "--clients=Authenticated", "--tls-clients=Required"},
	} {
		if err := store.Run(0, command...); err != nil {
			return nil, errors.Join(err, store.Stop())
		}
	}
	for _, member := range store.Members {
		member.isSecured = true
	}
	return store, nil
}

// Environment returns the variables with which a command of Annulus reaches the store at this address, as `admin` or as `user-programs`.
func (s *Store) Environment(address, identity string) []string {
	if s.certificates == "" {
		return []string{"ANNULUS_ENDPOINT=" + address}
	}
	file := filepath.Join(s.certificates, identity)
	return []string{
		"ANNULUS_ENDPOINT=https://" + address, "ANNULUS_CA=" + filepath.Join(s.certificates, "ca.crt"),
		"ANNULUS_CERT=" + file + ".crt", "ANNULUS_CERT_KEY=" + file + ".key",
	}
}
