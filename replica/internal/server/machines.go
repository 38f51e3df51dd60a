package server

import (
	"io"
	"maps"
	"net"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// Machines is what a Server needs from the state machines of its node. The server holds its mutex while it calls
// Deliver and MayJoin, so they must neither block nor call the server.
type Machines interface {
	// Deliver receives the changes of the command logs, in order.
	Deliver([]tablestate.LogEvent)
	// MayJoin reports whether the machines let the replica on a node join the in-sync set of a local primary.
	MayJoin(t *topology.Topology, partition int, node string) bool
	// PartitionBytes returns the size of the machines' directories, by partition. The caller owns the result.
	PartitionBytes() map[int]int64
}

// MachineHealth is the condition of the state machines in a local replica, from best to worst.
type MachineHealth uint8

const (
	// MachinesSound means that every machine keeps up with its log.
	MachinesSound MachineHealth = iota
	// MachinesUnproven means that a machine has not caught up yet. A replica that is marked as stopped stays so.
	MachinesUnproven
	// MachinesDamaged means that a machine cannot apply its log.
	MachinesDamaged
)

// SetMachineHealth reports the partitions that are not MachinesSound. The server takes ownership of the map, which
// must not be nil.
func (s *Server) SetMachineHealth(health map[int]MachineHealth) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.machineHealth == nil || !maps.Equal(s.machineHealth, health) {
		s.machineHealth = health
		s.stateChanged.Wake()
	}
}

// machineReports returns the right value of Replica.MachineStopped, by partition, wherever the topology has the other
// one. The caller holds the mutex.
func (s *Server) machineReports() map[int]bool {
	t := s.engine.Replication.Topology()
	if s.machineHealth == nil || t == nil || s.engine.Replication.IsSplitting() {
		return nil
	}
	reports := make(map[int]bool)
	for index, p := range t.Partitions {
		own, health := p.Replica(s.config.Host.ID()), s.machineHealth[index]
		if own != nil && health != MachinesUnproven && own.MachineStopped != (health == MachinesDamaged) {
			reports[index] = !own.MachineStopped
		}
	}
	return reports
}

// mayJoin implements replication.Config.MayJoin. The caller holds the mutex.
func (s *Server) mayJoin(partition int, node string) bool {
	return s.config.Machines == nil || s.config.Machines.MayJoin(s.engine.Replication.Topology(), partition, node)
}

func (s *Server) machineBytes() map[int]int64 {
	if s.config.Machines == nil || s.config.Options.Volatile { // The capacity of a volatile node is its memory.
		return nil
	}
	return s.config.Machines.PartitionBytes()
}

// SubscribeToState returns a channel that signals when the engine has applied a topology, or a primary has opened, and
// a function that ends the subscription. The channel may also signal at other times.
func (s *Server) SubscribeToState() (<-chan struct{}, func()) { return s.stateChanged.Subscribe() }

// SendPaced copies data to a node that calls ReceivePaced, and returns that node's error. The copy yields to
// replication as a snapshot does. SendPaced closes conn.
func (s *Server) SendPaced(conn net.Conn, node string, data io.Reader) error {
	return exchangeSnapshot(conn, s.pacerFor(node), s.restOfNewCopy(), func(paced net.Conn) error {
		_, err := io.CopyBuffer(paced, data, make([]byte, snapshotChunkBytes))
		return err
	})
}

// ReceivePaced calls store with the data of SendPaced, and tells the sender the result. The function must know where
// the data ends.
func (s *Server) ReceivePaced(conn net.Conn, store func(io.Reader) error) error {
	err := store(&ackingConn{Conn: conn, rest: s.restOfNewCopy()})
	var reason []byte
	if err != nil {
		reason = []byte(err.Error())
	}
	_ = writeChunk(conn, reason) // The sender only logs the result.
	return err
}
