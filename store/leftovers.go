package store

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// clusterTagBytes leaves room in a bookmark for the ID and the count.
const clusterTagBytes = 8

// clusterTag returns the name of a cluster in a bookmark, or "" if the ID is not known yet.
func clusterTag(clusterID string) string {
	if clusterID == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(clusterID))
	return hex.EncodeToString(sum[:clusterTagBytes])
}

// sweeper drops the rows that no assignment of the store covers.
type sweeper struct{ *Store }

// dropLeftovers cleans up after a node that has lost its DataDir, but not its database. The cluster takes it for a new
// node, and so never tells it to drop its former partitions. formerCluster is the tag in its old bookmark.
//
// Only a volatile store can have that of another cluster. The database may have the only copy of some rows, so a
// partition must have all its replicas elsewhere, and must never have lost writes.
func (s sweeper) dropLeftovers(formerCluster string) {
	if s.awaitRegistration() != nil {
		return
	}
	t := s.ownership.Topology()
	if clusterTag(t.ClusterID) != formerCluster {
		return
	}
	remaining := make([]int, len(t.Partitions))
	for index := range remaining {
		remaining[index] = index
	}
	for len(remaining) > 0 && wakeup.Sleep(s.lifetime, probeInterval) {
		remaining = slices.DeleteFunc(remaining, s.dropLeftover)
	}
}

// dropLeftover drops a partition if that is safe now. It returns false if it is worth another try.
func (s sweeper) dropLeftover(index int) (isDone bool) {
	hasHadRole := !s.lockPartition(index).isAssumed // The end of that role drops the partition.
	s.mu.Unlock()
	if hasHadRole {
		return true
	}
	err := s.exclusively(s.lifetime, index, func() error {
		t := s.ownership.Topology()
		p := t.Partitions[index]
		if p.Losses > 0 {
			isDone = true
			return nil
		}
		if p.Primary == "" || p.Replica(s.host.ID()) != nil || p.InSync() < t.Config.ReplicationFactor {
			return nil
		}
		isDone = true
		return s.dropPartition(s.lifetime, index)
	})
	return isDone && err == nil
}

// dropStrays runs until the node stops. Suppose that the leader makes this node a learner, and takes that back before
// the node has heard of it. The primary has sent it changes in between, but no transition follows that would drop them.
func (s sweeper) dropStrays() {
	for wakeup.Wait(s.lifetime, s.strayed) && wakeup.Sleep(s.lifetime, probeInterval) {
		for index := range s.ownership.Topology().Partitions {
			hasStrays := s.lockPartition(index).strayVersion != 0
			s.mu.Unlock()
			if hasStrays && !s.dropStray(index) {
				wakeup.Signal(s.strayed)
			}
		}
	}
}

// dropStray drops a partition with stray changes if their assignment has ended. It returns false if it must try again.
func (s sweeper) dropStray(index int) (isDone bool) {
	_ = s.exclusively(s.lifetime, index, func() error { // Health reports a failure of Drop.
		p, t := s.lockPartition(index), s.ownership.Topology()
		version := p.strayVersion
		hasEnded := version != 0 && t.Version >= version && t.Partitions[index].Replica(s.host.ID()) == nil
		if hasEnded {
			p.droppedAt = t.Version
		}
		s.mu.Unlock()
		if !hasEnded || s.dropPartition(s.lifetime, index) != nil {
			return nil
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if isDone = p.strayVersion == version; isDone { // Otherwise the node has got another assignment.
			p.strayVersion = 0
		}
		return nil
	})
	return isDone
}
