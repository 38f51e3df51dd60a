package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
)

// The distances from a node's HTTP port to its other ports. The first two are the defaults of ClusterKit.
const raftOffset, gossipOffset, ledgerOffset = 921, 1921, 2921

// node is one ledger process. It keeps its addresses and its data across restarts.
type node struct {
	id, binary, dir string
	port            int    // of the ClusterKit HTTP API
	join            string // empty for the first node

	mu      sync.Mutex
	process *exec.Cmd // nil while the node is stopped
	closed  bool      // The node may not start again.
}

func loopback(port int) string { return fmt.Sprint("127.0.0.1:", port) }

// freePort returns an HTTP port for which nothing listens on any of a node's ports.
func freePort() (int, error) {
	for range 100 {
		port := 11000 + rand.IntN(900) //#nosec G404 -- a port needs no secrecy
		if isFree(port) && isFree(port+raftOffset) && isFree(port+gossipOffset) && isFree(port+ledgerOffset) {
			return port, nil
		}
	}
	return 0, errors.New("found no free ports from 11000 on: stop the programs that use them")
}

func isFree(port int) bool {
	listener, err := net.Listen("tcp", loopback(port))
	return err == nil && listener.Close() == nil
}

func (n *node) start() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return errors.New("the tour has ended")
	}
	output, err := os.OpenFile(filepath.Join(n.dir, n.id+".log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer output.Close()
	process := exec.Command(n.binary, //#nosec G204 -- run.sh has just built this program
		"-id", n.id, "-http", loopback(n.port), "-ledger", loopback(n.port+ledgerOffset), "-join", n.join)
	process.Dir, process.Stdout, process.Stderr = n.dir, output, output
	if err := process.Start(); err != nil {
		return err
	}
	n.process = process
	return nil
}

// stop sends a signal and waits for the process to exit. It fails if the process had crashed, or fails to shut down.
func (n *node) stop(signal syscall.Signal) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil {
		return nil
	}
	process := n.process
	n.process = nil
	err := errors.Join(process.Process.Signal(signal), process.Wait())
	wasKilled := signal == syscall.SIGKILL && process.ProcessState.ExitCode() == -1
	if err != nil && !wasKilled {
		return fmt.Errorf("stop %s: %w", n.id, err)
	}
	return nil
}

// close kills the process permanently.
func (n *node) close() {
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	_ = n.stop(syscall.SIGKILL) // An earlier step has reported any crash that matters.
}
