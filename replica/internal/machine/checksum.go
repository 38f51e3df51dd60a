package machine

import (
	"context"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// Checksum is what one replica has computed for a request in the log.
type Checksum struct {
	// Index is that of the request.
	Index uint64
	Sum   uint64
	// IsUnsupported means that the node's machine has no Checksum method. Problem is any other reason for a missing
	// Sum.
	IsUnsupported bool   `json:",omitempty"`
	Problem       string `json:",omitempty"`
}

// Checksums returns the checksum of each running replica that has a complete copy of a partition, by node. Any node may
// call it. The error is tableerr.ErrSplit if the partition count of t is out of date.
//
// Replicas apply their commands at different times, so the request travels through the log. If it becomes element 900,
// every replica computes its checksum after the same commands.
func (m *Manager) Checksums(
	ctx context.Context, t *topology.Topology, record *topology.Table, partition int,
) (map[string]Checksum, error) {
	shard := router.Shard{Partition: partition, Count: len(t.Partitions)}
	index, err := m.changeLog(ctx, record, shard, 0, protocol.LogChange{Kind: protocol.LogChecksum})
	if err != nil {
		return nil, err
	}
	request := peerRequest{
		Kind: requestChecksum, Storage: record.StorageName(), Created: record.Created,
		Partition: partition, Index: index,
	}
	checksums := make(map[string]Checksum)
	var mu sync.Mutex
	var requests sync.WaitGroup
	for _, r := range t.Partitions[partition].Replicas {
		if t.Active(r.Node) && (r.State == topology.ReplicaInSync || r.State == topology.ReplicaLagging) {
			requests.Go(func() {
				checksum := m.fetchChecksum(ctx, r.Node, request)
				mu.Lock()
				defer mu.Unlock()
				checksums[r.Node] = checksum
			})
		}
	}
	requests.Wait()
	return checksums, ctx.Err()
}

func (m *Manager) fetchChecksum(ctx context.Context, node string, request peerRequest) (checksum Checksum) {
	if node == m.host.ID() {
		return m.localChecksum(ctx, request)
	}
	stream, err := m.request(ctx, node, request)
	if err == nil {
		defer stream.Close()
		err = stream.Receive(&checksum)
	}
	if err != nil {
		return Checksum{Problem: err.Error()}
	}
	return checksum
}

// localChecksum waits until the local replica has passed a request in the log.
func (m *Manager) localChecksum(ctx context.Context, request peerRequest) Checksum {
	r := m.replica(request.Storage, request.Partition)
	switch {
	case r == nil || r.machine.record.Created != request.Created:
		return Checksum{Problem: "it has no replica"}
	case !r.machine.Checksums:
		return Checksum{IsUnsupported: true}
	case !r.awaitLogged(ctx, request.Index) || !r.awaitApplied(ctx, request.Index):
		return Checksum{Problem: "it does not apply its log"}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.checksum.Index != request.Index {
		return Checksum{Problem: "it has just started, or has served another comparison"}
	}
	return r.checksum
}

// computeChecksum serves the request with an index. A failure leaves the replica in service, because it has only read.
func (a *applier) computeChecksum(index uint64) error {
	if !a.machine.Checksums || index <= a.checksumsAfter {
		return nil
	}
	a.checksumsAfter = index
	checksum := Checksum{Index: index}
	err := a.exclusively(func() error {
		return a.call("Checksum", func() error {
			err := guard.Isolate(func() (err error) {
				checksum.Sum, err = a.open.Checksum()
				return err
			})
			if err != nil {
				checksum.Problem = "Checksum: " + err.Error()
			}
			return nil
		})
	})
	a.mu.Lock()
	defer a.mu.Unlock()
	a.checksum = checksum
	return err
}
