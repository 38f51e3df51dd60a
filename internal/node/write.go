package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// ownerWait bounds the wait for a partition that nobody owns just now.
	ownerWait = 5 * time.Second
	// drainWait is how long a planned move waits for the writes of the owner
	// that it replaces.
	drainWait = 3 * time.Second
)

// Write calls write while this node owns the key's partition, and returns nil only if it did
// so all the time.
func (n *Node) Write(ctx context.Context, key string, write func(context.Context, Owned) error) error {
	for {
		p, err := n.awaitOwnership(ctx, key)
		if err != nil {
			return err
		}
		began, err := n.writeTo(ctx, p.Index, key, write)
		if began || err != nil {
			return err
		}
	}
}

// writeTo carries a write to a partition out that this node owned a moment ago.
// It has not begun, without an error, when that is over by the time of the key's
// turn.
func (n *Node) writeTo(
	ctx context.Context, partition int, key string, write func(context.Context, Owned) error,
) (began bool, err error) {
	inner, w, err := n.writes.Begin(ctx, partition, key)
	if err != nil {
		return false, fmt.Errorf("clusterkit: another write of the key is under way: %w", err)
	}
	ended := false
	defer func() {
		if !ended { // not begun, or a panic
			n.writes.End(w)
		}
	}()
	// Whoever ends the ownership from here on waits for this write.
	v := n.view.Load()
	if !v.owns(partition) || v.locator.Locate(key) != partition {
		return false, nil
	}
	p := v.topology.Partitions[partition]
	err = write(inner, Owned{
		Stamp:    topology.Stamp{Partition: p.Index, Epoch: p.Epoch, Sequence: w.Sequence, Version: p.Version},
		Replicas: v.partitionNodes(p.Index)[1:], node: n, partition: p,
	})
	now := n.view.Load()
	lasted := now.leads(partition) && now.topology.Partitions[partition].Epoch == p.Epoch
	ended = true
	if waited := n.writes.End(w); err == nil && !(lasted && waited) {
		err = fmt.Errorf("%w: %s has another owner since: write again", topology.ErrUnknown, p.ID)
	}
	return true, err
}

// Read calls read while this node owns the key's partition, and returns nil only if it did
// so all the time.
func (n *Node) Read(ctx context.Context, key string, read func(*topology.Partition) error) error {
	for {
		p, err := n.awaitOwnership(ctx, key)
		if err != nil {
			return err
		}
		err = read(p)
		if n.view.Load().ownsIn(p.Index, p.Epoch) {
			return err
		}
	}
}

// Apply calls store for a write that the partition's owner sends, if this node is to have it
// and no later owner is known.
func (n *Node) Apply(ctx context.Context, s topology.Stamp, store func() error) error {
	if err := n.WaitVersion(ctx, s.Version); err != nil {
		return err
	}
	v := n.view.Load()
	if s.Partition < 0 || s.Partition >= len(v.roles) {
		return fmt.Errorf("%w: the stamp names partition %d of %d: send the one of Owned", topology.ErrInvalid,
			s.Partition, len(v.roles))
	}
	switch p := v.topology.Partitions[s.Partition]; {
	case p.Epoch != s.Epoch:
		return fmt.Errorf("%w: epoch %d of %s is over", topology.ErrNotPrimary, s.Epoch, p.ID)
	case v.roles[s.Partition] != roleReplica:
		return fmt.Errorf("%w: this node is no replica of %s", topology.ErrConflict, p.ID)
	}
	return store()
}

// ServeCopy calls read on the partition's owner when everything is there that a node that
// copies will not be sent.
func (n *Node) ServeCopy(ctx context.Context, partition int, version uint64, read func() error) error {
	if err := n.WaitVersion(ctx, version); err != nil {
		return err
	}
	v := n.view.Load()
	if partition < 0 || partition >= len(v.roles) {
		return fmt.Errorf("%w: there is no partition %d: send that of the Transition", topology.ErrInvalid, partition)
	}
	if !v.owns(partition) {
		return v.notPrimary(partition)
	}
	if err := n.reach.serve(v.topology, v.topology.Partitions[partition]); err != nil {
		return err
	}
	// Writes that began before the version was applied know nothing of the node
	// that copies; others may have come there before it was ready.
	if err := n.writes.Wait(ctx, partition); err != nil {
		return fmt.Errorf("clusterkit: writes under way hold the copy up: %w", err)
	}
	return read()
}

// awaitOwnership returns the key's partition when this node owns it.
// While nobody owns it, it waits.
func (n *Node) awaitOwnership(ctx context.Context, key string) (*topology.Partition, error) {
	v := n.view.Load()
	if v == nil {
		return nil, ErrNotReady
	}
	p := v.find(key)
	if v.owns(p.Index) {
		return p, nil
	}
	within, cancel := context.WithTimeout(ctx, ownerWait)
	defer cancel()
	var not *topology.NotPrimaryError
	err := n.until(within, func() (bool, error) {
		v := n.view.Load()
		p = v.find(key)
		not = v.notPrimary(p.Index)
		return v.owns(p.Index) || not.Primary != nil, nil
	})
	switch {
	case err == nil && not.Primary == nil:
		return p, nil
	case err == nil, ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded):
		return nil, not
	}
	return nil, errors.Join(not, err)
}

// notPrimary says who is to be asked instead of this node.
func (v *view) notPrimary(partition int) *topology.NotPrimaryError {
	p := v.topology.Partitions[partition]
	e := &topology.NotPrimaryError{PartitionID: p.ID, Version: v.topology.Version}
	if n := v.topology.Node(cmp.Or(p.Serving(), p.Successor())); n != nil && n.ID != v.self && v.confirmed {
		e.Primary = n
	}
	return e
}

// drain waits for the writes of a partition that a planned move takes away.
func (m *member) drain(ctx context.Context, a topology.Ack) {
	within, cancel := context.WithTimeout(ctx, drainWait)
	defer cancel()
	if m.writes.Wait(within, a.Partition) == nil || ctx.Err() != nil {
		return // they have ended, or the move has
	}
	if n := m.writes.GiveUp(a.Partition, topology.ErrNotPrimary); n > 0 {
		m.logger.Warn("a move goes on without waiting for writes: their functions should return when their context "+
			"ends", "partition", topology.Name(a.Partition), "writes", n)
	}
}
