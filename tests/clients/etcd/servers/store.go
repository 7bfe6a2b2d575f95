package servers

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Store is an empty store in a temporary folder.
type Store struct {
	Members []*Member
	// TLSAddress is the second address of an etcd with a certificate.
	TLSAddress string

	sidecars []*Member
	settings []string
	folder   string
	sockets  []int
	// The folder of StartSecured, or empty.
	certificates string
}

// StartTested starts three members of the program in ANNULUS_BIN, with additional environment variables.
// If ANNULUS_TESTED_ETCD has the path of an etcd, it starts that instead, which checks the tests themselves.
func StartTested(settings ...string) (*Store, error) {
	if etcd := os.Getenv("ANNULUS_TESTED_ETCD"); etcd != "" {
		return StartEtcd(etcd)
	}
	return startThree(4, append([]string{"ANNULUS_LANES=1"}, settings...))
}

func startThree(partitions int, settings []string) (*Store, error) {
	if !filepath.IsAbs(os.Getenv("ANNULUS_BIN")) {
		return nil, errors.New("set ANNULUS_BIN to the absolute path of the program `annulus`")
	}
	return start(9, func(store *Store, addresses []string) error {
		store.settings = settings
		return store.startAnnulus(addresses, partitions)
	})
}

// StartEtcd starts an etcd with one member. With the files of a certificate, its key and its CA, it also listens at TLSAddress.
func StartEtcd(program string, files ...string) (*Store, error) {
	return start(3, func(store *Store, addresses []string) error {
		client, peer, command := "http://"+addresses[0], "http://"+addresses[1], []string{program}
		if len(files) > 0 {
			store.TLSAddress, client = addresses[2], client+",https://"+addresses[2]
			command = append(command, "--cert-file", files[0], "--key-file", files[1], "--trusted-ca-file", files[2], "--client-cert-auth")
		}
		return store.add("etcd", addresses[0], command, []string{
			"ETCD_DATA_DIR=" + filepath.Join(store.folder, "etcd"), "ETCD_UNSAFE_NO_FSYNC=true", "ETCD_LOG_LEVEL=error",
			"ETCD_LISTEN_CLIENT_URLS=" + client, "ETCD_ADVERTISE_CLIENT_URLS=" + client,
			"ETCD_LISTEN_PEER_URLS=" + peer, "ETCD_INITIAL_ADVERTISE_PEER_URLS=" + peer, "ETCD_INITIAL_CLUSTER=default=" + peer,
			"ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL=5s",
		})
	})
}

// ForTest starts the tested store, and stops it after the test.
func ForTest(t testing.TB, settings ...string) *Store {
	store, err := StartTested(settings...)
	if err != nil {
		t.Fatal(err)
	}
	store.StopAfter(t)
	return store
}

// StopAfter stops the store after a test. The test fails if a member has exited.
func (s *Store) StopAfter(t testing.TB) {
	t.Cleanup(func() {
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	})
}

// Stop kills all members and deletes their data. It returns an error if a member had already exited.
func (s *Store) Stop() error {
	var err error
	for _, member := range append(s.sidecars, s.Members...) {
		err = errors.Join(err, member.Kill())
	}
	for _, socket := range s.sockets {
		err = errors.Join(err, syscall.Close(socket))
	}
	return errors.Join(err, os.RemoveAll(s.folder))
}

// StartSidecar starts a sidecar for the keyspace `default`, and returns its address. It knows only the first member.
func (s *Store) StartSidecar() (string, error) {
	address, err := s.reservePort()
	if err != nil {
		return "", err
	}
	command := []string{
		os.Getenv("ANNULUS_BIN"), "sidecar", "--listen=0", "--keyspace=default", "--etcd-listen", address,
	}
	sidecar := &Member{Address: address, command: command, log: filepath.Join(s.folder, "sidecar.log")}
	sidecar.environment = s.Environment(s.Members[0].Address, "user-programs")
	s.sidecars = append(s.sidecars, sidecar)
	if err := sidecar.Start(); err != nil {
		return "", err
	}
	return address, sidecar.AwaitReads()
}

// Addresses returns the client address of each member.
func (s *Store) Addresses() (addresses []string) {
	for _, member := range s.Members {
		addresses = append(addresses, member.Address)
	}
	return addresses
}

func start(ports int, startMembers func(*Store, []string) error) (*Store, error) {
	folder, err := os.MkdirTemp("", "annulus-etcd-")
	if err != nil {
		return nil, err
	}
	store, addresses := &Store{folder: folder}, make([]string, ports)
	for index := range addresses {
		if addresses[index], err = store.reservePort(); err != nil {
			return nil, errors.Join(err, store.Stop())
		}
	}
	if err := startMembers(store, addresses); err != nil {
		return nil, errors.Join(err, store.Stop())
	}
	for _, member := range store.Members {
		if err := member.AwaitReads(); err != nil {
			return nil, errors.Join(fmt.Errorf("%w\n%s", err, member.lastLines()), store.Stop())
		}
	}
	return store, nil
}

func (s *Store) startAnnulus(addresses []string, partitions int) error {
	var members []map[string]any
	for index := range 3 {
		member, err := s.startNode(addresses[3*index:])
		if err != nil {
			return err
		}
		members = append(members, member)
	}
	body := map[string]any{"cluster": "7c0e5a52-3d1b-4f6e-9a44-5b2f8c9d1e07", "partitions": partitions, "replication_factor": 3, "members": members}
	return Until(func() error { return send("POST", addresses[1]+"/admin/v1/bootstrap", body, nil) })
}

// startNode starts a node with its addresses for clients, administrators and peers. It returns its entry for the list of members.
func (s *Store) startNode(own []string) (map[string]any, error) {
	name := fmt.Sprint("node-", len(s.Members)+1)
	environment := append([]string{
		"ANNULUS_NAME=" + name, "ANNULUS_DATA=" + filepath.Join(s.folder, name),
		"ANNULUS_CLIENT_LISTEN=" + own[0], "ANNULUS_ADMIN_LISTEN=" + own[1], "ANNULUS_PEER_LISTEN=" + own[2],
	}, s.settings...)
	if err := s.add(name, own[0], []string{os.Getenv("ANNULUS_BIN"), "node"}, environment); err != nil {
		return nil, err
	}
	status, member := map[string]any{}, map[string]any{}
	err := Until(func() error { return send("GET", own[1]+"/admin/v1/status", nil, &status) })
	for _, field := range []string{"id", "name", "zone", "weight", "client_address", "peer_address", "admin_address"} {
		member[field] = status[field]
	}
	return member, err
}

func (s *Store) add(name, address string, command, environment []string) error {
	member := &Member{Address: address, command: command, environment: environment, log: filepath.Join(s.folder, name+".log")}
	s.Members = append(s.Members, member)
	return member.Start()
}

// reservePort binds a socket that does not listen. A server with SO_REUSEADDR can use its port, but the kernel does not assign it again.
func (s *Store) reservePort() (string, error) {
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return "", err
	}
	s.sockets = append(s.sockets, socket)
	if err := syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return "", err
	}
	if err := syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		return "", err
	}
	address, err := syscall.Getsockname(socket)
	if err != nil {
		return "", err
	}
	return fmt.Sprint("127.0.0.1:", address.(*syscall.SockaddrInet4).Port), nil
}
