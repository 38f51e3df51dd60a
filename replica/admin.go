package replica

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// Admin lists, alters, drops and repairs the tables and state machines of a cluster. Its methods may be called
// concurrently, and on any node that declares a table, a state machine or locks.
//
// The errors are those of [clusterkit.Admin]. The error is also ErrInvalid if the node declares none of those, and
// clusterkit.ErrNotReady until it has a topology.
type Admin struct{ node attach.Node }

// AdminOf returns the Admin that works through a node.
func AdminOf(node *clusterkit.ClusterKit) Admin { return Admin{attach.Of(node)} }

func (a Admin) service() (*service.Service, error) {
	s := service.Of(a.node)
	if s == nil {
		return nil, errNoLocalTables
	}
	if !a.node.Topology().Bootstrapped() {
		return nil, clusterkit.ErrNotReady
	}
	return s, nil
}

// Tables returns all tables and state machines in the catalog, sorted by name, including those that
// no node declares. The caller owns the result.
//
// The sizes and the rates are recent estimates. They omit the share of a node that does not respond
// within 2 s.
func (a Admin) Tables(ctx context.Context) ([]tableapi.TableStats, error) {
	s, err := a.service()
	if err != nil {
		return nil, err
	}
	report, err := s.TableReport(ctx)
	return report.Tables, err
}

// DescribeTable returns a table's record and size, and how the declarations of the running nodes
// differ from the record. It waits up to 2 s for the other nodes. The caller owns the result.
// For a state machine, it also describes each replica. The error is clusterkit.ErrNotFound if the catalog has
// no such name.
func (a Admin) DescribeTable(ctx context.Context, name string) (tableapi.TableDescription, error) {
	s, err := a.service()
	if err != nil {
		return tableapi.TableDescription{}, err
	}
	return s.DescribeTable(ctx, name)
}

// TableChange is the argument of [Admin.AlterTable]. A nil field leaves its option unchanged.
// [Options] documents the options.
type TableChange struct {
	// TTL is the default TTL of later writes, or 0 for none. Existing keys keep their deadlines.
	TTL *time.Duration
	// PrimaryOnly selects whether a write waits only for the primary.
	PrimaryOnly *bool
	// WallClockTTL selects whether the TTLs of later writes are wall-clock deadlines.
	WallClockTTL *bool
	// ResetFormat forgets the recorded type, so that the next node that starts records its own.
	// The codec stays. Nothing checks that the new type can read the stored values.
	ResetFormat bool
	// Version raises the version of a state machine, as statemachine.Set.Upgrade does.
	Version *int
}

// AlterTable changes the recorded options of a table, which override those that programs declare.
// It returns when every active node has applied the change. A write that starts after that gets the
// new options, through any node or client.
//
// The error is clusterkit.ErrNotFound if the catalog has no such table. It is ErrUnknown if an active node has
// not confirmed the change when ctx is done, or after 10 s if ctx has no deadline.
func (a Admin) AlterTable(ctx context.Context, name string, change TableChange) error {
	s, err := a.service()
	if err != nil {
		return err
	}
	return s.AlterTable(ctx, fsm.AlterTable{
		Name: name, TTL: change.TTL, PrimaryOnly: change.PrimaryOnly, WallClockTTL: change.WallClockTTL,
		ResetFormat: change.ResetFormat, Version: change.Version,
	})
}

// DropTable deletes a table and all its keys. Only a backup can undo that. Like AlterTable, it returns
// when every active node has applied the change. Calls and watches of the table then fail with
// ErrTableDropped. The replicas free the disk space in the background. For a state
// machine, they delete its log and its directories.
//
// The error is clusterkit.ErrConflict if a node declares the table, even a node that is down. It is
// clusterkit.ErrNotFound if the catalog has no such table, as when an earlier attempt with an unknown outcome has
// dropped it.
func (a Admin) DropTable(ctx context.Context, name string) error {
	s, err := a.service()
	if err != nil {
		return err
	}
	return s.DropTable(ctx, fsm.DropTable{Name: name})
}

// SkipCommand makes all replicas of a partition skip the command at which a state machine has stopped. They continue
// with the next one. Health names the index. Prefer a build that can apply the command, which loses nothing.
//
// The error is clusterkit.ErrConflict if the machine has not stopped at that command, or if a running replica has
// applied it. A replica that returns with the command applied sets its state aside, and copies that of another.
//
// The error is also clusterkit.ErrConflict if a caller may have been told that the command succeeded, unless acceptLoss
// is set.
func (a Admin) SkipCommand(ctx context.Context, machine, partitionID string, index uint64, acceptLoss bool) error {
	s, err := a.service()
	if err != nil {
		return err
	}
	return s.OperateMachine(ctx, tableapi.MachineOperation{
		Action: tableapi.MachineSkip, Machine: machine, Partition: partitionID, Index: index, AcceptLoss: acceptLoss,
	})
}

// RepairMachine makes the replicas of a state machine equal. All other running replicas of a partition copy a snapshot
// from the node fromNodeID, and set their own states aside. Calls continue. If partitionID is "", it repairs each of
// that node's partitions in which health reports a difference. Fix the cause first.
//
// The error is clusterkit.ErrConflict if that node has no working replica, or a copy fails. It is ErrUnknown if ctx is
// done first; the repair then continues.
func (a Admin) RepairMachine(ctx context.Context, machine, partitionID, fromNodeID string) error {
	s, err := a.service()
	if err != nil {
		return err
	}
	return s.OperateMachine(ctx, tableapi.MachineOperation{
		Action: tableapi.MachineRepair, Machine: machine, Partition: partitionID, From: fromNodeID,
	})
}
