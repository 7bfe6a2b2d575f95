// Package servers starts an etcd or a store of Annulus on loopback, for tests.
//
// It is a module without dependencies, because its users need different versions of etcd's libraries.
package servers

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Patience limits each step whose duration is not under test.
const Patience = 60 * time.Second

var web = http.Client{Timeout: Patience, Transport: &http.Transport{DisableKeepAlives: true}}

// Member is one server process.
type Member struct {
	// Address is the host and port for clients.
	Address string

	command, environment []string
	log                  string
	process              *exec.Cmd
	isSecured            bool
}

// Start starts the process with its previous data.
func (m *Member) Start() error {
	log, err := os.OpenFile(m.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	process := exec.Command(m.command[0], m.command[1:]...)
	process.Env, process.Stdout, process.Stderr = m.environment, log, log
	// A test that times out runs no cleanups.
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := process.Start(); err != nil {
		return err
	}
	m.process = process
	return nil
}

// Kill kills the process. It returns an error if the process had already exited.
func (m *Member) Kill() error {
	process := m.process
	if process == nil {
		return nil
	}
	m.process = nil
	err := errors.Join(process.Process.Kill(), process.Wait())
	if process.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		return fmt.Errorf("%s had exited: %v\n%s", m.Address, err, m.lastLines())
	}
	return nil
}

// Signal sends a signal to the process.
func (m *Member) Signal(signal os.Signal) error {
	return m.process.Process.Signal(signal)
}

// Wait waits until the process has exited, with any status.
func (m *Member) Wait() error {
	_, err := m.process.Process.Wait()
	m.process = nil
	return err
}

// AwaitReads waits until the member serves a linearizable read. A member that requires credentials must only be ready.
func (m *Member) AwaitReads() error {
	if m.isSecured {
		return Until(func() error { return send("GET", m.Address+"/readyz", nil, nil) })
	}
	return Until(func() error { return send("POST", m.Address+"/v3/kv/range", map[string]string{"key": "AA=="}, nil) })
}

func (m *Member) lastLines() string {
	log, err := os.ReadFile(m.log)
	if err != nil {
		return err.Error()
	}
	return string(log[max(0, len(log)-3000):])
}

// Until repeats an attempt until it succeeds. After Patience, it returns the last error.
func Until(attempt func() error) error {
	for deadline := time.Now().Add(Patience); ; time.Sleep(20 * time.Millisecond) {
		if err := attempt(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// send makes one HTTP request. The bodies are JSON, and both are optional.
func send(method, target string, body, result any) error {
	var encoded bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&encoded).Encode(body); err != nil {
			return err
		}
	}
	request, err := http.NewRequest(method, "http://"+target, &encoded)
	if err != nil {
		return err
	}
	response, err := web.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %s: %s", method, target, response.Status, text)
	}
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(text, result)
}
