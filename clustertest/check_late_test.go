package clustertest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

// The faults of a backend whose database is a server.
const (
	hasNoFence      fault = "Apply returns the error of its connection, and fences nothing"
	retriesUnfenced fault = "Apply retries on a new connection, and fences nothing"
	waitsForServer  fault = "Apply waits until the server has closed the connection" // This one is correct.
)

// remoteBackend sends the changes to a server. Each call has a connection, with the requests "begin" and "commit".
type remoteBackend struct {
	*backend
	// fence grows with each failed call. The server refuses a lower one than it has seen.
	fence atomic.Int64

	serverMu    sync.Mutex
	serverFence int64
}

type remoteRequest struct {
	Fence   int64
	Changes []store.Change
}

func remoteStore(t *testing.T, f fault) Store[*remoteBackend] {
	setup := func(ck *clusterkit.ClusterKit) *remoteBackend {
		b := &remoteBackend{backend: &backend{ck: ck, fault: f, rows: make(map[string]string)}}
		var err error
		if b.replicated, err = store.New(ck, b, store.Options{}); err != nil {
			t.Error(err)
		}
		return b
	}
	return Store[*remoteBackend]{
		Setup: setup, Write: (*remoteBackend).set, Read: (*remoteBackend).get, Delete: (*remoteBackend).delete,
		Close: func(*remoteBackend) error { return nil },
	}
}

func (b *remoteBackend) Apply(ctx context.Context, changes []store.Change) error {
	err := b.transact(ctx, changes)
	switch {
	case err != nil && b.fault == noFault:
		b.fence.Add(1)
	case err != nil && b.fault == retriesUnfenced:
		return b.transact(ctx, changes)
	}
	return err
}

func (b *remoteBackend) transact(ctx context.Context, changes []store.Change) error {
	client, server := net.Pipe()
	var session sync.WaitGroup
	session.Go(func() { b.serve(ctx, server) })
	if b.fault == waitsForServer {
		defer session.Wait()
	}
	conn := DatabaseConn(b.ck, client)
	defer conn.Close()
	fence, replies := b.fence.Load(), json.NewDecoder(conn)
	for _, request := range []remoteRequest{{Fence: fence}, {Fence: fence, Changes: changes}} {
		var isAccepted bool
		if err := json.NewEncoder(conn).Encode(request); err != nil {
			return err
		}
		if err := replies.Decode(&isAccepted); err != nil || !isAccepted {
			return errors.Join(errors.New("the request has failed"), err)
		}
	}
	return nil
}

func (b *remoteBackend) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	// A json.Decoder may leave the newline unread, and the client would then block in its write to the pipe.
	for requests := bufio.NewReader(conn); ; {
		var request remoteRequest
		if line, err := requests.ReadBytes('\n'); err != nil || json.Unmarshal(line, &request) != nil {
			return
		}
		b.serverMu.Lock()
		b.serverFence = max(b.serverFence, request.Fence)
		isAccepted := request.Fence == b.serverFence && b.backend.Apply(ctx, request.Changes) == nil
		b.serverMu.Unlock()
		if json.NewEncoder(conn).Encode(isAccepted) != nil {
			return
		}
	}
}

func checkLateRequests(t *testing.T, f fault) error {
	return inVirtualTime(t, stallTimeout, func(t *testing.T) error {
		c := newChecker(t, remoteStore(t, f), []Option{Volatile})
		return c.run(slices.DeleteFunc(c.schedule(), func(e scheduledEvent) bool {
			return e.kind != calm && e.tests != backendLate
		}))
	})
}

func TestCheckStore_FailsAWriteThatCommitsAfterItsError(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	for _, f := range []fault{hasNoFence, retriesUnfenced} {
		wantFailure(t, checkLateRequests(t, f), "probably broken: "+string(backendLate))
	}
}

func TestCheckStore_PassesABackendThatFencesOrWaits(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	for _, f := range []fault{noFault, waitsForServer} {
		if err := checkLateRequests(t, f); err != nil {
			t.Errorf("fault %q: %v", f, err)
		}
	}
}
