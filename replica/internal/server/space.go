package server

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// The pause after a measurement of the disk is spacePauseFactor times its duration, within these limits.
const (
	minSpacePause    = time.Second
	maxSpacePause    = 10 * time.Second
	spacePauseFactor = 100
)

// reportSpace keeps this node's capacity and the sizes of its partitions in the topology, for the disk watermarks.
func (s *Server) reportSpace() {
	if s.await(s.ctx, func() bool { return s.topology != nil }) != nil {
		return
	}
	hadFullNode := false
	for pause := time.Duration(0); wakeup.Sleep(s.ctx, pause); {
		// The sizes omit the memtables, which may hold enough to fill a much smaller node.
		hasFullNode := slices.ContainsFunc(s.config.Host.Topology().Nodes, isFull)
		if hasFullNode && !hadFullNode && !s.storage.Full() {
			_ = s.storage.Flush(s.ctx) // tick handles a failure of the storage.
		}
		hadFullNode = hasFullNode

		started := time.Now()
		space, err := s.measureSpace()
		pause = min(max(minSpacePause, spacePauseFactor*time.Since(started)), maxSpacePause)
		if err == nil {
			err = s.commitSpace(space)
		}
		if err != nil && s.ctx.Err() == nil {
			s.logger.Warn("reporting the disk space failed", "error", err)
		}
	}
}

func isFull(n *topology.Node) bool { return n.Impairment == topology.ImpairmentDiskFull }

func (s *Server) measureSpace() (engine.DiskMeasurement, error) {
	s.mu.Lock()
	reclaimable := s.engine.Replication.CatchUpLog().Bytes()
	s.mu.Unlock()
	if s.log != nil {
		reclaimable += setAsideBytes(s.config.Options.DataDir)
	}
	machineBytes := s.machineBytes()
	for _, bytes := range machineBytes {
		reclaimable += bytes // Like the files of the store, these hold data, and so count as available for data.
	}
	capacity, err := s.storage.DataCapacity(reclaimable)
	if err != nil {
		return engine.DiskMeasurement{}, err
	}
	// A capacity of 0 would mean that it is unknown.
	space := engine.DiskMeasurement{CapacityBytes: max(1, capacity), PartitionBytes: make(map[int]int64)}
	for i, span := range s.primarySpans() {
		// A partition with an unreadable file keeps its last size.
		if size, err := s.storage.SpanBytes(span); err == nil {
			space.PartitionBytes[i] = min(size+machineBytes[i], topology.MaxPartitionBytes)
		}
	}
	return space, nil
}

// primarySpans returns the spans of the intact partitions that this node leads. It returns none during a split.
func (s *Server) primarySpans() map[int]kv.Span {
	self := s.config.Host.ID()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.engine.Replication.TopologyVersion() != s.topology.Version {
		return nil
	}
	spans := make(map[int]kv.Span)
	for i, p := range s.topology.Partitions {
		if p.Primary != self {
			continue
		}
		if span, ok := s.engine.Replication.Span(i); ok && !s.engine.Replication.Repairs().IsDamaged(i) {
			spans[i] = span
		}
	}
	return spans
}

// commitSpace commits a measurement if the planner needs it.
func (s *Server) commitSpace(space engine.DiskMeasurement) error {
	host := s.config.Host
	t := host.Topology()
	if !t.Active(host.ID()) {
		return nil
	}
	report, needed := space.Report(t, t.Node(host.ID()))
	if !needed {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, proposalTimeout)
	defer cancel()
	return host.Operate(ctx, fsm.ReportSpace{
		Node: host.ID(), Incarnation: host.Incarnation(),
		CapacityBytes: report.CapacityBytes, PartitionBytes: report.PartitionBytes,
	})
}
