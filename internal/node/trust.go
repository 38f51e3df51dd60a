package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/peer"
	"github.com/skshohagmiah/clusterkit/topology"
)

// towardsNodes is the network by which this node reaches others at addresses
// that they told: the machine's looks at what a name has become.
func (b *base) towardsNodes() config.Network {
	m, ok := b.network.(machine)
	if !ok {
		return b.network
	}
	m.control = func(_, addr string, _ syscall.RawConn) error {
		ap, err := netip.ParseAddrPort(addr)
		if err != nil {
			return err
		}
		return b.config.Allowed.Dialable(ap.Addr())
	}
	return m
}

// authorize says why a caller may not ask for a command on behalf of the node that
// it names, or nil.
func (m *member) authorize(ctx context.Context, by peer.Caller, cmd topology.Command) error {
	if node, own := speaker(m.store.Topology(), cmd); own {
		if err := by.SpeaksFor(node); err != nil {
			return err
		}
	}
	if cmd, ok := cmd.(topology.RegisterNode); ok {
		for _, a := range []struct{ field, addr string }{
			{"RaftAddr", cmd.Node.RaftAddr}, {"GossipAddr", cmd.Node.GossipAddr},
		} {
			if err := m.verifyAddress(ctx, by, a.addr); err != nil {
				return fmt.Errorf("%s %s: %w", a.field, a.addr, err)
			}
		}
	}
	return nil
}

// speaker returns the node whose own word a command is; false for what may be asked
// of any node, in an operator's name.
func speaker(t *topology.Topology, cmd topology.Command) (node string, own bool) {
	switch cmd := cmd.(type) {
	case topology.RegisterNode:
		return cmd.Node.ID, true
	case topology.FailNode: // of a node that shuts down
		return cmd.Node, true
	case topology.ExpectRestart:
		return cmd.Node, cmd.Anyway
	case topology.Ack:
		return cmd.Node, true
	case topology.TellPositions:
		return cmd.Node, true
	case topology.MarkReplica: // the owner's; a late one is answered by Apply
		if cmd.Partition >= 0 && cmd.Partition < len(t.Partitions) && t.Partitions[cmd.Partition].Epoch == cmd.Epoch {
			return t.Partitions[cmd.Partition].Primary, true
		}
	}
	return "", false
}

// speaks says why what comes on a stream is not the word of any of the nodes, or nil.
// Of nodes that nobody knows nothing is held.
func (m *member) speaks(by peer.Caller, uuids ...string) error {
	if len(by.NodeIDs) == 0 {
		return nil
	}
	var why error
	for _, uuid := range uuids {
		id, known := m.nodeID(uuid)
		if !known {
			continue
		}
		if why = by.SpeaksFor(id); why == nil {
			return nil
		}
	}
	return why
}

// nodeID returns the NodeID behind a UUID: as it is registered, or else as gossip has it.
func (m *member) nodeID(uuid string) (id string, known bool) {
	if n := m.store.Topology().NodeByUUID(uuid); n != nil {
		return n.ID, true
	}
	row, known := m.gossip.Member(uuid)
	return row.NodeID, known
}

// callBack says why a node that wants to be a member cannot be reached at the
// address that it tells, or nil. Waiting may mend that.
func (m *member) callBack(ctx context.Context, n topology.Node) error {
	ctx, cancel := context.WithTimeout(ctx, registerTry/4)
	defer cancel()
	id, err := m.client.Identity(ctx, n.RaftAddr)
	switch {
	case err != nil:
		// Not wrapped: that this call got no answer says nothing of the caller's.
		return fmt.Errorf("the leader %s cannot reach this node at its RaftAddr %s: open that port to all nodes, "+
			"for packets of every size, or set RaftAddr to where they reach this one: %v",
			m.record.ID, n.RaftAddr, err)
	case id.UUID != n.UUID || id.Incarnation != n.Incarnation:
		return fmt.Errorf("at RaftAddr %s the leader %s finds node %s and not this one: correct DNS, or set "+
			"RaftAddr to where other nodes reach this one",
			n.RaftAddr, m.record.ID, id.NodeID)
	}
	return nil
}

// verifyAddress resolves an address that a caller tells, and checks it. An error
// that is no refusal means that the name could not be resolved.
func (m *member) verifyAddress(ctx context.Context, by peer.Caller, addr string) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return topology.OutcomeInvalid.Errorf("%w", err)
	}
	ips, fresh, err := m.names.Resolve(ctx, host)
	if err != nil {
		return fmt.Errorf("resolve it: %w", err)
	}
	var why []error
	for _, ip := range ips {
		err := m.config.Allowed.Told(ip, by.Source, by.Local, config.OwnAddress)
		if err == nil {
			return nil // the others are looked at when they are dialled
		}
		why = append(why, err)
	}
	if !fresh {
		return fmt.Errorf("DNS does not say now where it is, and before: %w", errors.Join(why...))
	}
	return topology.OutcomeInvalid.Errorf("%w", errors.Join(why...))
}
