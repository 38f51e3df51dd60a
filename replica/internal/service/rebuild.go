package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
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
	attach.Replicas
	opened chan struct{}
	damage error
}

// replaceDamagedStore waits for the cluster's approval, sets the damaged store aside, and completes Open with an
// empty one. After an error, the service is closed.
func (s *Service) replaceDamagedStore(ctx context.Context) error {
	err := s.awaitRebuildApproval(ctx)
	if err == nil {
		err = s.openServer(server.Rebuild)
	}
	s.rebuild.Replicas, err = s.finishOpen(err)
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	close(s.rebuild.opened)
	return nil
}

// AwaitOpen implements attach.Tables.
func (s *Service) AwaitOpen(ctx context.Context) bool {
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
func (s *Service) awaitRebuildApproval(ctx context.Context) error {
	s.logger.Error("the table store cannot be opened; checking whether the other replicas have its data",
		"error", s.rebuild.damage, "timeout", rebuildTimeout.String())
	ctx, cancel := context.WithTimeout(ctx, rebuildTimeout)
	defer cancel()
	obstacle := attach.ErrNoCluster
	for !errors.Is(obstacle, topology.ErrInvalid) && wakeup.Sleep(ctx, rebuildRetryInterval) {
		err := s.node.RequestRebuild(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			obstacle = err
		}
	}
	return fmt.Errorf("%w; it may hold the last copy of some keys, so the node keeps it (%v): "+
		"restore the files or start the nodes with the other replicas, and start this node again; "+
		`to accept the loss instead, run "clusterkit remove %s --force" and start this node again; `+
		`if that command finds no leader without this node, first run "clusterkit recover" on an intact one; `+
		"if no node can start, move each DataDir away, start with an empty DataDir and restore a backup",
		s.rebuild.damage, obstacle, s.nodeID)
}
