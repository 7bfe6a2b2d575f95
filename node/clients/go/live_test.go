//go:build linux

package annulus

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// liveLimit is the most time that a test with a real store takes, unless it makes its own context.
const liveLimit = 60 * time.Second

// liveStore is a store of three members on this machine.
type liveStore struct {
	data        string
	endpoints   []string
	credentials Credentials
}

// startStore starts a store with the program in $ANNULUS_BIN, and skips the test if there is none. The store ends with the test. The context
// ends shortly before the limit of a test, so that there is time to report errors.
func startStore(t *testing.T, flags ...string) (*liveStore, context.Context) {
	t.Helper()
	program := os.Getenv("ANNULUS_BIN")
	if program == "" {
		if os.Getenv("CI") == "true" {
			t.Fatal("ANNULUS_BIN is not set, and tests must not be skipped with CI=true")
		}
		t.Skip("ANNULUS_BIN is not set")
	}
	port := freePorts(t)
	store := &liveStore{data: t.TempDir()}
	for member := range 3 {
		store.endpoints = append(store.endpoints, fmt.Sprintf("127.0.0.1:%d", port+member))
	}
	command := exec.Command(program, "dev", "--data", store.data, "--client-port", fmt.Sprint(port))
	command.Args = append(command.Args, flags...)
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "ANNULUS_") {
			command.Env = append(command.Env, variable)
		}
	}
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	command.Stdout, command.Stderr = log, log
	// The store also ends if the test program does. The signal comes when the thread ends that has started it.
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	started, ended := make(chan error), make(chan struct{})
	go func() {
		runtime.LockOSThread()
		defer close(ended)
		err := command.Start()
		started <- err
		if err == nil {
			_ = command.Wait()
		}
	}()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), liveLimit-15*time.Second)
	t.Cleanup(func() {
		cancel()
		store.stop(command, ended)
		if text, err := os.ReadFile(log.Name()); t.Failed() && err == nil {
			t.Logf("the store has printed:\n%s", text)
		}
	})
	// Until then, `annulus dev` ends if a member is killed.
	until(ctx, t, "the store is up", func() bool {
		text, err := os.ReadFile(log.Name())
		return err == nil && strings.Contains(string(text), "Annulus is up")
	})
	store.await(ctx, t)
	return store, ctx
}

// await waits until the store accepts writes.
func (s *liveStore) await(ctx context.Context, t *testing.T) {
	t.Helper()
	until(ctx, t, "dev.json is written", func() bool {
		var dev struct {
			CA        string `json:"ca"`
			TokenFile string `json:"token_file"`
		}
		text, err := os.ReadFile(filepath.Join(s.data, "dev.json"))
		if err != nil || json.Unmarshal(text, &dev) != nil {
			return false
		}
		s.credentials = Credentials{CA: dev.CA, TokenFile: dev.TokenFile}
		return true
	})
	for {
		_, err := s.client(t).Put(ctx, "ready", nil)
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("the store does not start: %v", err)
		}
		_ = sleep(ctx, 100*time.Millisecond)
	}
}

// stop ends the store, and kills it with its members if that takes too long.
func (s *liveStore) stop(command *exec.Cmd, ended <-chan struct{}) {
	for member := range s.endpoints {
		_ = s.signal(member, syscall.SIGCONT)
	}
	_ = command.Process.Signal(syscall.SIGTERM)
	select {
	case <-ended:
	case <-time.After(10 * time.Second):
		_ = command.Process.Kill()
		<-ended
		for member := range s.endpoints {
			_ = s.signal(member, syscall.SIGKILL)
		}
	}
}

// client returns a client that knows all members.
func (s *liveStore) client(t *testing.T) *Client {
	t.Helper()
	client, err := NewWithCredentials(s.credentials, s.endpoints...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

// signal sends a signal to the process of a member.
func (s *liveStore) signal(member int, signal syscall.Signal) error {
	text, err := os.ReadFile(filepath.Join(s.data, "dev.json"))
	if err != nil {
		return err
	}
	var dev struct {
		Members []struct {
			PID int `json:"pid"`
		} `json:"members"`
	}
	if err := json.Unmarshal(text, &dev); err != nil {
		return err
	}
	if member >= len(dev.Members) || dev.Members[member].PID <= 1 {
		return fmt.Errorf("%s names no process of member %d", text, member)
	}
	return syscall.Kill(dev.Members[member].PID, signal)
}

// freePorts returns a port with which the store finds all of its ports free. They are below those that systems give to connections.
func freePorts(t *testing.T) int {
	t.Helper()
	for range 100 {
		first := 12000 + rand.IntN(18000)
		if areFree(first, first+1, first+2, first+100, first+101, first+102, first+200, first+201, first+202) {
			return first
		}
	}
	t.Fatal("no ports are free")
	return 0
}

func areFree(ports ...int) bool {
	for _, port := range ports {
		listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			return false
		}
		listener.Close()
	}
	return true
}
