package node

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/membership"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/topology"
)

// reachabilityTimeout limits the leader's request to a registering node. It leaves time to return
// an error before the registration attempt times out.
const reachabilityTimeout = membership.RegistrationTimeout / 4

// authenticateConn calls authenticateCaller for the remote end of a stream.
func (m *member) authenticateConn(conn net.Conn, uuids ...string) error {
	return m.authenticateCaller(m.port.RemoteCaller(conn), uuids...)
}

// authenticateCaller returns an error unless the caller's certificate is valid for one of the
// nodes with the given UUIDs. A caller without node IDs in its certificate may act for any node.
// Unknown UUIDs are skipped, so the check passes if all of them are unknown.
func (m *member) authenticateCaller(caller peer.Caller, uuids ...string) error {
	if len(caller.NodeIDs) == 0 {
		return nil
	}
	var err error
	for _, uuid := range uuids {
		nodeID, known := m.nodeIDOf(uuid)
		if !known {
			continue
		}
		err = caller.Authorize(nodeID)
		if err == nil {
			return nil
		}
	}
	return err
}

// nodeIDOf looks up a UUID in the topology, and then in gossip.
func (m *member) nodeIDOf(uuid string) (nodeID string, known bool) {
	if n := m.store.Topology().NodeByUUID(uuid); n != nil {
		return n.ID, true
	}
	gossiped, known := m.gossip.Member(uuid)
	return gossiped.NodeID, known
}

// verifyReachable calls a registering node at its advertised RaftAddr, and checks that the same
// process responds. Its errors are retryable.
func (m *member) verifyReachable(ctx context.Context, record topology.Node) error {
	ctx, cancel := context.WithTimeout(ctx, reachabilityTimeout)
	defer cancel()
	responder, err := m.client.Identity(ctx, record.RaftAddr)
	if err != nil {
		// Do not wrap err. The node would mistake it for the outcome of its own proposal.
		return fmt.Errorf("the leader %s cannot reach this node at its RaftAddr %s: open that port to all nodes, "+
			"for packets of every size, or set RaftAddr to an address that they can reach: %v",
			m.record.ID, record.RaftAddr, err)
	}
	if responder.UUID != record.UUID || responder.Incarnation != record.Incarnation {
		return fmt.Errorf("at RaftAddr %s the leader %s finds node %s and not this one: correct DNS, or set "+
			"RaftAddr to the address at which other nodes reach this one",
			record.RaftAddr, m.record.ID, responder.NodeID)
	}
	return nil
}

// verifyAdvertisedAddr resolves an address that the caller advertises, and checks that the caller may
// use it. It returns topology.ErrInvalid for a forbidden IP address. For a host name the error is
// retryable, because DNS may still have the previous address of a node that has moved.
func (m *member) verifyAdvertisedAddr(ctx context.Context, caller peer.Caller, addr string) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return fsm.OutcomeInvalid.Errorf("%w", err)
	}
	ips, fresh, err := m.ports.Names.Resolve(ctx, host)
	if err != nil {
		return fmt.Errorf("resolve it: %w", err)
	}
	var rejections []error
	for _, ip := range ips {
		err := m.config.Allowed.CheckAdvertised(ip, caller.Source, caller.Local, config.IsOwnAddress)
		if err == nil {
			return nil // Package listen checks the remaining addresses when they are dialed.
		}
		rejections = append(rejections, err)
	}
	if !fresh {
		return fmt.Errorf("DNS is unavailable, and the cached address is not allowed: %w", errors.Join(rejections...))
	}
	if listen.DependsOnDNS(addr) {
		return fmt.Errorf("waiting for the leader's DNS, which may be stale, to change from %v: %w", ips,
			errors.Join(rejections...))
	}
	return fsm.OutcomeInvalid.Errorf("%w", errors.Join(rejections...))
}
