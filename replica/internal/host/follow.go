package host

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// versionBytes are how many a call has behind its request, for the version of the topology by
// which it was made.
const versionBytes = 8

// ahead bounds how long a call waits for a version of the topology that this node lacks.
const ahead = time.Second

// knowledge is how far the partitions have followed the topology.
type knowledge struct {
	version atomic.Uint64
	grown   wakeup.Set
}

func (k *knowledge) grow(version uint64) {
	k.version.Store(version)
	k.grown.Wake()
}

// Version is that of the topology which the partitions of this node know.
func (h *Host) Version() uint64 { return h.topology.version.Load() }

// WaitVersion returns when the partitions know a version, or with ctx.
func (h *Host) WaitVersion(ctx context.Context, version uint64) {
	grown, end := h.topology.grown.Subscribe()
	defer end()
	for h.Version() < version {
		select {
		case <-grown:
		case <-ctx.Done():
			return
		}
	}
}

// Call has another node serve a request that concerns a partition which it leads, or -1, once it
// knows as much of the topology as this one. The request belongs to the call. See package
// mesh for the errors.
func (h *Host) Call(ctx context.Context, node string, partition int, request []byte) ([]byte, error) {
	return h.mesh.Call(ctx, node, partition, binary.LittleEndian.AppendUint64(request, h.Version()))
}

// serve answers another node's Call.
func (h *Host) serve(request []byte, answer func([]byte)) {
	end := len(request) - versionBytes
	if end < 0 {
		return // no node sends that
	}
	version := binary.LittleEndian.Uint64(request[end:])
	request = request[:end]
	if version <= h.Version() {
		h.c.Serve(request, answer)
		return
	}
	// A new primary may hear of its role from who asks it.
	request = bytes.Clone(request)
	h.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(h.ctx, ahead)
		defer cancel()
		h.WaitVersion(ctx, version)
		h.c.Serve(request, answer)
	})
}

// follow tells partitions what the topology says of them.
func (h *Host) follow() {
	version, told := uint64(0), new(clusterkit.Topology)
	for h.c.Kit.WaitVersion(h.ctx, max(version+1, h.begun.Load())) == nil {
		t := h.c.Kit.Snapshot()
		version = t.Version
		h.mesh.Redirect(func(node string, partition int) bool {
			return partition < 0 || partition < len(t.Partitions) && finishes(t.Partitions[partition], node)
		})
		if h.begun.Load() != 0 { // what an earlier life of the node held is no matter of this one
			h.turn(t, news(told, t)...)
			if !slices.Equal(told.Data, t.Data) {
				h.turn(t, h.out(t)...)
			}
			told = t
		}
		h.topology.grow(version)
	}
}

// news returns the partitions of which a topology says something else than one before: they
// share what has not changed.
func news(before, now *clusterkit.Topology) []*clusterkit.Partition {
	if !slices.Equal(before.Nodes, now.Nodes) {
		return now.Partitions
	}
	var all []*clusterkit.Partition
	for i, p := range now.Partitions {
		if i >= len(before.Partitions) || before.Partitions[i] != p {
			all = append(all, p)
		}
	}
	return all
}

// finishes reports whether a node answers what it was asked as the partition's primary: one
// that hands the role over does, and its successor does not begin before.
func finishes(p *clusterkit.Partition, node string) bool { return p.Primary == node }

// turn tells those partitions that this node holds what the topology says of them.
func (h *Host) turn(t *clusterkit.Topology, all ...*clusterkit.Partition) {
	if !h.wakes(t) {
		return
	}
	for _, p := range all {
		if r := p.Replica(h.self); r != nil {
			h.part(p.Index).turn(t, p, r)
		}
	}
}
