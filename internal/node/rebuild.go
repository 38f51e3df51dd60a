package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// rebuildTimeout is how long a node with a damaged table store waits for the other replicas.
	rebuildTimeout = 30 * time.Second
	// rebuildRetryInterval is the pause between requests. Each request adds an entry to the Raft log.
	rebuildRetryInterval = 500 * time.Millisecond
)

// tableRebuild is the state of a node whose table store could not be opened.
//
// Such a node takes part in gossip and Raft, because the cluster may need its vote. It does not register until the
// cluster has accepted fsm.RebuildTables and the new store is open.
type tableRebuild struct {
	// Replicas is valid once opened is closed.
	tablehost.Replicas
	opened chan struct{}
	damage error
}

// runTables serves the tables. It first replaces a damaged store.
func (s *Stores) runTables(ctx context.Context) error {
	tables := s.attachedTables()
	if s.rebuild != nil {
		replicas, err := tables.Rebuild(func() error { return s.awaitRebuildApproval(ctx) })
		if err != nil {
			return fmt.Errorf("clusterkit: %w", err)
		}
		s.rebuild.Replicas = replicas
		close(s.rebuild.opened)
	}
	return tables.Run(ctx)
}

// awaitOpen waits until all stores are open. It returns false if ctx is done first.
func (s *Stores) awaitOpen(ctx context.Context) bool {
	if s.rebuild == nil {
		return true
	}
	select {
	case <-s.rebuild.opened:
		return true
	case <-ctx.Done():
		return false
	}
}

// awaitRebuildApproval returns nil once the cluster has confirmed that the damaged store holds no last copy.
func (s *Stores) awaitRebuildApproval(ctx context.Context) error {
	s.logger.Error("the table store cannot be opened; checking whether the other replicas have its data",
		"error", s.rebuild.damage, "timeout", rebuildTimeout.String())
	ctx, cancel := context.WithTimeout(ctx, rebuildTimeout)
	defer cancel()
	obstacle := errors.New("the node cannot find its cluster")
	for !errors.Is(obstacle, topology.ErrInvalid) && wakeup.Sleep(ctx, rebuildRetryInterval) {
		m := s.member.Load()
		if m == nil {
			continue
		}
		err := m.membership.RequestRebuild(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			obstacle = err
			m.membership.RegistrationError.Store(new("its table store is damaged: " + err.Error()))
		}
	}
	return fmt.Errorf("%w; it may hold the last copy of some keys, so the node keeps it (%v): "+
		"restore the files or start the nodes with the other replicas, and start this node again; "+
		`to accept the loss instead, run "clusterkit remove %s --force" and start this node again; `+
		`if that command finds no leader without this node, first run "clusterkit recover" on an intact one; `+
		"if no node can start, move each DataDir away, start with an empty DataDir and restore a backup",
		s.rebuild.damage, obstacle, s.config.NodeID)
}
