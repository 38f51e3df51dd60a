package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/operator"
	"github.com/skshohagmiah/clusterkit/raftstore/propose"
)

var errNoOwnStore = fmt.Errorf("%w: the program has no store whose data it could lose: register OnTransition or "+
	"OnPartitionChange before ReportDataLoss, and use StorageDurable or StorageVolatile", topology.ErrInvalid)

// ReportDataLoss begins a new generation of the application's store. The node serves nothing until it has registered
// with that generation, and fsm.RegisterNode then takes its replicas out of the in-sync sets.
func (n *Node) ReportDataLoss(ctx context.Context) error {
	if n.config.Storage == topology.StorageNone || n.Stores.declaredHooks() == 0 {
		return errNoOwnStore
	}
	generation, err := n.beginStoreGeneration()
	if err != nil || generation == 0 {
		return err
	}
	n.logger.Warn("the program reports that its store has lost its data; the replicas will copy again")
	isCommitted := func() (bool, error) {
		self := n.Topology().NodeByUUID(n.identity.UUID())
		return self != nil && self.StoreGeneration >= generation, nil
	}
	ctx, cancel := operator.WithDefaultTimeout(ctx)
	defer cancel()
	err = n.Ownership.WaitUntil(ctx, isCommitted)
	if errors.Is(err, context.Canceled) { // The report itself cancels the context of a write or a hook that makes it.
		graceCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), propose.AttemptTimeout)
		defer cancel()
		if n.Ownership.WaitUntil(graceCtx, isCommitted) == nil {
			return nil
		}
	}
	if err != nil {
		return fsm.OutcomeUnknown.Errorf("the loss of data is not committed yet: report it again: %w", err)
	}
	return nil
}

// openOwnStore starts package store, if the program uses it. A loss that it finds is part of the first registration.
func (n *Node) openOwnStore() error {
	store := n.problems.Store.Load()
	if store == nil {
		return nil
	}
	proof, err := (*store).Open(attach.StoreStart{
		ClusterID: n.identity.ClusterID(), Count: n.identity.Incarnation(), Partitions: n.config.Cluster.PartitionCount,
		MayImport:  n.config.BootstrapExpect <= 1 && !n.config.ForwardOnly,
		IsVolatile: n.config.Storage == topology.StorageVolatile,
		RecordLoss: func() error {
			_, err := n.beginStoreGeneration()
			return err
		},
	})
	if err != nil {
		return err
	}
	if proof.IsChecked && n.Splitter.DataHooks() == 1 { // The proof says nothing about the data of other hooks.
		n.storeUsesWrite, n.provenIncarnation = true, proof.Incarnation
	}
	n.startTask("store", (*store).Run)
	return nil
}

// beginStoreGeneration records a loss in DataDir, and returns the generation to wait for. That is 0 before Start.
func (n *Node) beginStoreGeneration() (uint64, error) {
	n.dataDirMu.Lock()
	defer n.dataDirMu.Unlock()
	if n.lifecycle.State().IsTerminated() {
		return 0, ErrStopped
	}
	if n.identity == nil {
		return 0, n.recordLossBeforeStart()
	}
	// The time exceeds the generations of earlier processes, even one that they could not write to DataDir, or that an
	// old copy of DataDir lacks.
	generation := max(n.Ownership.StoreGeneration()+1, uint64(time.Now().UnixNano()))
	n.Ownership.SetStoreGeneration(generation)
	return generation, n.identity.SetStoreGeneration(generation)
}

// recordLossBeforeStart leaves a new generation in DataDir, where Start finds it.
func (n *Node) recordLossBeforeStart() (err error) {
	identity, err := raftstore.ReadIdentity(n.config.DataDir, n.config.NodeID)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, identity.Close()) }()
	if identity.Incarnation() == 0 {
		return nil // The node has never run, so no partition relies on its store.
	}
	if err := identity.BeginRun(); err != nil {
		return err
	}
	return identity.SetStoreGeneration(max(identity.StoreGeneration()+1, uint64(time.Now().UnixNano())))
}
