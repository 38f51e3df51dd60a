package sim

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// breakStores crashes m and sometimes other machines, and leaves them with stores that cannot be opened. After d, an
// operator restores the files of each store that was not rebuilt. No write may therefore be lost.
func (s *simulation) breakStores(m *machine, d time.Duration) {
	if s.volatile {
		return
	}
	share := pick(s, 0, 0, 0.5, 1)
	for _, victim := range s.machines {
		if victim == m || s.chance(share) {
			s.logf("the store of %s breaks", victim.id)
			victim.brokenUntil = s.now + d
			s.restart(victim, s.between(0, d/2))
		}
	}
}

// openStore reports whether m has a store to boot from. It replaces a broken one if the cluster allows that.
func (m *machine) openStore() bool {
	s := m.sim
	if s.now >= m.brokenUntil {
		return true
	}
	if s.now < max(m.isolatedUntil, s.noQuorumUntil) {
		return false
	}
	request := fsm.RebuildTables{Node: m.id, UUID: m.id, Incarnation: m.incarnation + 1}
	request.Responders = make(map[string]uint64)
	for _, other := range s.machines {
		if other.process != nil {
			request.Responders[other.id] = other.incarnation
		}
	}
	_, outcomes := fsm.Apply(s.topology, s.raftIndex+1, fsm.Entry{Commands: []fsm.Command{request}})
	if outcomes[0].Err() != nil {
		return false
	}
	s.commit(request)
	if s.chance(0.3) {
		return false // The process crashes before it renames the store.
	}
	s.checkStoreIsRedundant(m)
	s.logf("%s sets its store aside", m.id)
	m.wipe()
	m.brokenUntil = 0
	return true
}

// checkStoreIsRedundant verifies that a running process has an intact replica of each partition of m.
func (s *simulation) checkStoreIsRedundant(m *machine) {
	isSource := func(r topology.Replica) bool { return r.Intact() && s.machine(r.Node).process != nil }
	for _, p := range s.topology.Partitions {
		own := p.Replica(m.id)
		if own != nil && (own.State == topology.ReplicaInSync || !slices.ContainsFunc(p.Replicas, isSource)) {
			s.failf("%s discards what may be the last copy of p%d", m.id, p.Index)
		}
	}
}
