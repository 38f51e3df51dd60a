package clusterkit

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
)

// Tables returns all tables and state machines in the catalog, sorted by name, including those that
// no node declares. The caller owns the result.
//
// The sizes and the rates are recent estimates. They omit the share of a node that does not respond
// within 2 s.
func (a Admin) Tables(ctx context.Context) ([]api.TableStats, error) {
	return a.operator.ListTables(ctx)
}

// DescribeTable returns a table's record and size, and how the declarations of the running nodes
// differ from the record. It waits up to 2 s for the other nodes. The caller owns the result.
// For a state machine, it also describes each replica. The error is ErrNotFound if the catalog has
// no such name.
func (a Admin) DescribeTable(ctx context.Context, name string) (api.TableDescription, error) {
	return a.operator.DescribeTable(ctx, name)
}

// TableChange is the argument of [Admin.AlterTable]. A nil field leaves its option unchanged.
// replica.Options documents the options.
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
}

// AlterTable changes the recorded options of a table, which override those that programs declare.
// It returns when every active node has applied the change. A write that starts after that gets the
// new options, through any node or client.
//
// The error is ErrNotFound if the catalog has no such table. It is ErrUnknown if an active node has
// not confirmed the change when ctx is done, or after 10 s if ctx has no deadline.
func (a Admin) AlterTable(ctx context.Context, name string, change TableChange) error {
	return a.operator.AlterTable(ctx, fsm.AlterTable{
		Name: name, TTL: change.TTL, PrimaryOnly: change.PrimaryOnly, WallClockTTL: change.WallClockTTL,
		ResetFormat: change.ResetFormat,
	})
}

// DropTable deletes a table and all its keys. Only a backup can undo that. Like AlterTable, it returns
// when every active node has applied the change. Calls and watches of the table then fail with
// replica.ErrTableDropped. The replicas free the disk space in the background. For a state
// machine, they delete its log and its directories.
//
// The error is ErrConflict if a node declares the table, even a node that is down. It is ErrNotFound
// if the catalog has no such table, as when an earlier attempt with an unknown outcome has dropped it.
func (a Admin) DropTable(ctx context.Context, name string) error {
	return a.operator.DropTable(ctx, fsm.DropTable{Name: name})
}
