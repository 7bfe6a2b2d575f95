package oracle

import (
	"bufio"
	"context"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"annulus.dev/tests/etcd/servers"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Log lines and the remaining time of a lease differ between two runs.
var varying = regexp.MustCompile(`(?m)^\{"level".*\n|remaining\(\d+s\)`)

type etcdctl struct {
	*pair
	program string
}

func newEtcdctl(t *testing.T) etcdctl {
	return etcdctl{program: tool(t, "etcdctl"), pair: newPair(t, 0)}
}

func (e etcdctl) command(side int, line string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(e.Context(), servers.Patience)
	e.Cleanup(cancel)
	arguments, input, _ := strings.Cut(line, " < ")
	command := exec.CommandContext(ctx, e.program, strings.Fields(arguments)...)
	member := pick(&e.generator, e.sides[side]...)
	command.Env = []string{"ETCDCTL_ENDPOINTS=" + member.address, "ETCDCTL_DIAL_TIMEOUT=30s", "ETCDCTL_COMMAND_TIMEOUT=30s"}
	command.Stdin = strings.NewReader(input)
	return command
}

// run returns the output and the exit status.
func (e etcdctl) run(side int, line string) string {
	command := e.command(side, line)
	output, err := command.CombinedOutput()
	if command.ProcessState == nil {
		e.Fatal(err)
	}
	return varying.ReplaceAllString(string(output), "") + command.ProcessState.String()
}

// follow starts a command on Annulus. `expect` checks the start of its next lines.
func (e etcdctl) follow(line string) (expect func(...string), stop func()) {
	command := e.command(1, line)
	lines := bufio.NewScanner(must(command.StdoutPipe()))
	if err := command.Start(); err != nil {
		e.Fatal(err)
	}
	stop = func() {
		command.Process.Signal(syscall.SIGTERM)
		command.Wait()
	}
	e.Cleanup(stop)
	return func(starts ...string) {
		for _, start := range starts {
			if !lines.Scan() || !strings.HasPrefix(lines.Text(), start) {
				e.Fatalf("etcdctl %s has printed %q instead of %q", line, lines.Text(), start)
			}
		}
	}, stop
}

func TestEtcdctlPrintsTheSame(t *testing.T) {
	e := newEtcdctl(t)
	e.send(leaseGrant, &pb.LeaseGrantRequest{ID: 0x2a, TTL: longTTL})
	txn := "txn < value(\"a\") = \"two\"\n\nput a three\n\nget a\n\n"
	for _, line := range []string{
		"put a one", "put a two --prev-kv", "put ab leased --lease=2a", "put b x --lease=2b", "get a --rev=2", "get a --rev=99",
		"get a --prefix --sort-by=MODIFY --order=DESCEND", "get a --from-key --keys-only --limit=1", txn, txn,
		"lease list", "lease keep-alive --once 2a", "lease timetolive --keys 2a", "lease revoke 2a", "lease timetolive 2a",
		"lock job /bin/echo locked", "compaction 3", "compaction 3", "get a --rev=2", "watch a --rev=2", "del a --prefix --prev-kv", "alarm list",
	} {
		e.compare("etcdctl "+line, e.run(0, line), e.run(1, line))
	}
}

func TestEtcdctlInspectsWatchesAndElects(t *testing.T) {
	e := newEtcdctl(t)
	// The fourth endpoint is a sidecar, which lists only itself.
	members := min(3, len(e.sides[1]))
	e.sides[1] = e.sides[1][:members]
	for _, check := range []struct {
		line, text string
		count      int
	}{
		{"member list", ", started, ", members},
		{"endpoint health --cluster", "is healthy", members},
		{"endpoint status --cluster", ", 3.6.18, 3.6.0, ", members},
		{"defrag", "Finished", 1},
		{"auth status", "Status: false", 1},
		{"lease grant 60", "granted with TTL(60s)", 1},
	} {
		if output := e.run(1, check.line); strings.Count(output, check.text) != check.count || !strings.HasSuffix(output, "exit status 0") {
			t.Errorf("etcdctl %s must print %q %d times:\n%s", check.line, check.text, check.count, output)
		}
	}
	expectEvents, _ := e.follow("watch --prefix chief/ --rev=1")
	expectFirst, stopFirst := e.follow("elect chief alice")
	expectFirst("chief/", "alice")
	expectSecond, _ := e.follow("elect chief bob")
	expectEvents("PUT", "chief/", "alice", "PUT", "chief/", "bob")
	stopFirst()
	expectEvents("DELETE", "chief/")
	expectSecond("chief/", "bob")
}
