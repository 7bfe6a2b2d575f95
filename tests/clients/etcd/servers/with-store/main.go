// With-store runs a command against a temporary store.
//
//	with-store [-kill] [-sidecar] [-tls] COMMAND [ARGUMENT...]
//
// The command gets a URL as its first argument. Like a Service in Kubernetes, that address passes each connection to a running member.
// With -sidecar, the URL is that of a sidecar. ANNULUS_ENDPOINT always has the address of the members.
//
// With -tls, the members require TLS and credentials. CREDENTIALS then names the folder with their files.
//
// With -kill, the members are killed and restarted in turn. A write that is in progress during a kill has an unknown outcome. If the
// command can't repeat a write, it can delay the next kill with a lock on the file in KILL_LOCK.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"annulus.dev/tests/etcd/servers"
)

// pause is the time that a member stays down, and the time between its return and the next kill.
const pause = 2 * time.Second

// rest follows each round of kills. An election extends all leases by up to ten seconds, so without it no lease would expire.
const rest = 10 * time.Second

// notice is the time for clients to notice a closed connection. It is shorter than an election.
const notice = 200 * time.Millisecond

func main() {
	kills := flag.Bool("kill", false, "kill and restart the members in turn")
	sidecar := flag.Bool("sidecar", false, "connect the command through a sidecar")
	secured := flag.Bool("tls", false, "require TLS and credentials")
	flag.Parse()
	if err := run(*kills, *sidecar, *secured, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "with-store:", err)
		os.Exit(1)
	}
}

func run(kills, sidecar, secured bool, words []string) (err error) {
	if len(words) == 0 {
		return errors.New("the command is missing")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	credentials, err := os.MkdirTemp("", "annulus-credentials-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(credentials)
	start, scheme := func(string) (*servers.Store, error) { return servers.StartTested() }, "http://"
	if secured {
		start, scheme = servers.StartSecured, "https://"
	}
	store, err := start(credentials)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Stop()) }()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer listener.Close()
	go balance(listener, store.Addresses())
	address := listener.Addr().String()
	if sidecar {
		scheme = "http://"
		if address, err = store.StartSidecar(); err != nil {
			return err
		}
	}

	command := exec.CommandContext(ctx, words[0], append([]string{scheme + address}, words[1:]...)...)
	command.Env = slices.Concat(os.Environ(), store.Environment(listener.Addr().String(), "admin"), []string{"CREDENTIALS=" + credentials})
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGTERM) }
	if !kills {
		return command.Run()
	}
	lock, err := os.CreateTemp("", "annulus-kill-")
	if err != nil {
		return err
	}
	defer os.Remove(lock.Name())
	command.Env = append(command.Env, "KILL_LOCK="+lock.Name())
	killed := make(chan error)
	go func() { killed <- killInTurn(ctx, store, int(lock.Fd())) }()
	err = command.Run()
	stop()
	return errors.Join(err, <-killed, lock.Close())
}

func killInTurn(ctx context.Context, store *servers.Store, lock int) error {
	for count := 0; ; count++ {
		if time.Sleep(pause); ctx.Err() != nil {
			fmt.Printf("members were killed %d times\n", count)
			return nil
		}
		member := store.Members[count%len(store.Members)]
		if err := errors.Join(syscall.Flock(lock, syscall.LOCK_EX), member.Kill()); err != nil {
			return errors.Join(err, syscall.Flock(lock, syscall.LOCK_UN))
		}
		time.Sleep(notice)
		if err := syscall.Flock(lock, syscall.LOCK_UN); err != nil {
			return err
		}
		time.Sleep(pause)
		if err := errors.Join(member.Start(), member.AwaitReads()); err != nil {
			return err
		}
		if (count+1)%len(store.Members) == 0 && ctx.Err() == nil {
			time.Sleep(rest)
		}
	}
}

func balance(listener net.Listener, addresses []string) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		addresses = slices.Concat(addresses[1:], addresses[:1])
		go forward(client, addresses)
	}
}

// forward connects a client to the first member that accepts, until one of them closes the connection.
func forward(client net.Conn, addresses []string) {
	defer client.Close()
	for _, address := range addresses {
		if member, err := net.Dial("tcp", address); err == nil {
			go func() {
				defer member.Close()
				io.Copy(member, client)
			}()
			io.Copy(client, member)
			return
		}
	}
}
