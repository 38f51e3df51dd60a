package clustertest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// clusterPort is the port that a node gets when it asks for any port, if it is free. A restart thus keeps the address.
const clusterPort = "9001"

var errKilled = errors.New("clustertest: the node was killed")

// process is one run of a node.
type process[A any] struct {
	node    *clusterkit.ClusterKit
	app     A
	network *processNetwork
	// authToken is the operators' token, if the node has one.
	authToken string
}

// leader returns the ID of the Raft leader, or "" if the node knows none.
func (p *process[A]) leader(ctx context.Context) string {
	var leader struct {
		ID string `json:"leader_id"`
	}
	p.get(ctx, "/consensus/leader", &leader)
	return leader.ID
}

// hasBackend reports whether the node's program uses package store.
func (p *process[A]) hasBackend(ctx context.Context) bool {
	var status struct {
		Hooks struct {
			Store map[string]uint64 `json:"store"`
		} `json:"hooks"`
	}
	p.get(ctx, "/status", &status)
	return status.Hooks.Store != nil
}

// checkHooks returns nil if no hook has failed in its last call.
func (p *process[A]) checkHooks(ctx context.Context) error {
	var status struct {
		Hooks struct {
			Unfinished []fsm.UnfinishedHook `json:"unfinished"`
		} `json:"hooks"`
	}
	p.get(ctx, "/status", &status)
	for _, hook := range status.Hooks.Unfinished {
		if hook.Failed {
			return fmt.Errorf("%s still fails to take the role %q in %s",
				p.node.GetMyNodeID(), hook.Role, hook.Partition)
		}
	}
	return nil
}

// get decodes a response of the node's HTTP API. An error leaves the result empty.
func (p *process[A]) get(ctx context.Context, path string, result any) {
	request := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost"+path, nil)
	if p.authToken != "" {
		request.Header.Set("Authorization", "Bearer "+p.authToken)
	}
	response := httptest.NewRecorder()
	p.node.Handler().ServeHTTP(response, request)
	_ = json.Unmarshal(response.Body.Bytes(), result)
}

// crash closes the sockets of a started process, and makes its goroutines exit. It does not wait for them.
func (p *process[A]) crash() {
	p.network.crash()
	if p.isRunning() {
		attach.Of(p.node).Abort(errKilled)
	}
}

func (p *process[A]) isRunning() bool {
	select {
	case <-p.node.Done():
		return false
	default:
		return !errors.Is(p.node.Err(), errKilled)
	}
}

// processNetwork is the network of one run of a node. It opens no sockets after a crash.
type processNetwork struct {
	host    *simnet.Host
	crashed chan struct{}
	// database carries the connections that the process has passed to DatabaseConn.
	database databaseProxy

	// mu orders the opening of sockets and the crash.
	mu sync.Mutex
}

func newProcessNetwork(host *simnet.Host) *processNetwork {
	return &processNetwork{host: host, crashed: make(chan struct{})}
}

func (n *processNetwork) crash() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.hasCrashed() {
		n.host.Crash()
		close(n.crashed)
	}
}

func (n *processNetwork) hasCrashed() bool {
	select {
	case <-n.crashed:
		return true
	default:
		return false
	}
}

// Listen implements clusterkit.Network.
func (n *processNetwork) Listen(addr string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hasCrashed() {
		return nil, errKilled
	}
	if host, anyPort := strings.CutSuffix(addr, ":0"); anyPort {
		if listener, err := n.host.Listen(net.JoinHostPort(host, clusterPort)); err == nil {
			return listener, nil
		}
	}
	return n.host.Listen(addr)
}

// ListenPacket implements clusterkit.Network.
func (n *processNetwork) ListenPacket(addr string) (net.PacketConn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hasCrashed() {
		return nil, errKilled
	}
	return n.host.ListenPacket(addr)
}

// DialContext implements clusterkit.Network.
func (n *processNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	if n.hasCrashed() {
		return nil, errKilled
	}
	conn, err := n.host.DialContext(ctx, addr)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hasCrashed() {
		return nil, errors.Join(errKilled, conn.Close())
	}
	return conn, nil
}
