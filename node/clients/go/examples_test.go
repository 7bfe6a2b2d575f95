//go:build linux

package annulus

import (
	"bytes"
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// example is a running program of the folder examples.
type example struct {
	command *exec.Cmd
	mutex   sync.Mutex
	output  bytes.Buffer
}

// Write keeps the output of the program.
func (e *example) Write(text []byte) (int, error) {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	return e.output.Write(text)
}

// text returns what the program has printed.
func (e *example) text() string {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	return e.output.String()
}

func (e *example) prints(text string) bool { return strings.Contains(e.text(), text) }

func (e *example) endsWith(text string) bool { return strings.HasSuffix(e.text(), text) }

// startExample starts a program that ends with the test.
func startExample(ctx context.Context, t *testing.T, program string, arguments ...string) *example {
	t.Helper()
	started := &example{command: exec.CommandContext(ctx, program, arguments...)}
	started.command.Stdout, started.command.Stderr = started, started
	if err := started.command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = started.command.Process.Kill()
		_ = started.command.Wait()
		if t.Failed() {
			t.Logf("%s has printed:\n%s", program, started.text())
		}
	})
	return started
}

// until waits for a condition.
func until(ctx context.Context, t *testing.T, what string, holds func() bool) {
	t.Helper()
	for !holds() {
		if sleep(ctx, 50*time.Millisecond) != nil {
			t.Fatalf("this did not happen: %s", what)
		}
	}
}

func TestExamplesWorkWhileMembersFail(t *testing.T) {
	store, ctx := startWatchedStore(t)
	programs := t.TempDir()
	if output, err := exec.CommandContext(ctx, "go", "build", "-o", programs, "./examples/...").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	kill := func(member int) {
		if err := store.signal(member, syscall.SIGKILL); err != nil {
			t.Error(err)
		}
	}

	election, registry := filepath.Join(programs, "election"), filepath.Join(programs, "registry")
	first := startExample(ctx, t, election, store.endpoints...)
	until(ctx, t, "the first instance leads", func() bool { return first.prints("count 1\n") })
	second := startExample(ctx, t, election, store.endpoints...)
	a := startExample(ctx, t, registry, append([]string{"host-a:80"}, store.endpoints...)...)
	b := startExample(ctx, t, registry, append([]string{"host-b:80"}, store.endpoints...)...)
	both := `live instances: ["services/web/host-a:80" "services/web/host-b:80"]` + "\n"
	until(ctx, t, "both instances are live", func() bool { return a.endsWith(both) && b.endsWith(both) })

	kill(0)
	until(ctx, t, "the first instance still leads", func() bool { return first.prints("count 5\n") })
	if second.prints("leads") {
		t.Error("both instances lead")
	}
	_ = first.command.Process.Signal(syscall.SIGSTOP)
	_ = b.command.Process.Kill()
	kill(1)
	until(ctx, t, "the second instance leads", func() bool { return second.prints("leads") })
	_ = first.command.Process.Signal(syscall.SIGCONT)
	until(ctx, t, "the first instance notices that it has lost the lock", func() bool { return first.prints("no longer leads") })
	until(ctx, t, "one instance is live", func() bool { return a.endsWith(`live instances: ["services/web/host-a:80"]` + "\n") })
	_ = second.command.Process.Signal(syscall.SIGTERM)
	until(ctx, t, "the first instance leads again", func() bool { return strings.Count(first.text(), "leads (token") == 2 })
}
