package node

import (
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// DescribeTable returns the record of a table, with the figures and the differences that the nodes report.
// The caller owns the result.
func (o *Operator) DescribeTable(ctx context.Context, name string) (api.TableDescription, error) {
	t := o.ownership.Topology()
	if !t.Bootstrapped() {
		return api.TableDescription{}, ErrNotReady
	}
	if tables := o.stores.attachedTables(); tables != nil {
		return tables.DescribeTable(ctx, name)
	}
	return tablehost.DescribeTable(t, name)
}

// AlterTable commits the command, and waits until all active nodes have applied it.
func (o *Operator) AlterTable(ctx context.Context, cmd fsm.AlterTable) error {
	attrs := []any{"table", cmd.Name}
	if cmd.TTL != nil {
		attrs = append(attrs, "ttl", *cmd.TTL)
	}
	if cmd.PrimaryOnly != nil {
		attrs = append(attrs, "primary_only", *cmd.PrimaryOnly)
	}
	if cmd.WallClockTTL != nil {
		attrs = append(attrs, "wall_clock_ttl", *cmd.WallClockTTL)
	}
	if cmd.Version != nil {
		attrs = append(attrs, "machine_version", *cmd.Version)
	}
	if cmd.ResetFormat {
		attrs = append(attrs, "reset_format", true)
	}
	return o.changeCatalog(ctx, cmd, "table altered", attrs...)
}

// DropTable commits the command, and waits until all active nodes have applied it.
func (o *Operator) DropTable(ctx context.Context, cmd fsm.DropTable) error {
	return o.changeCatalog(ctx, cmd, "table dropped", "table", cmd.Name)
}

// changeCatalog commits a command, logs the event with its client, and waits for the other nodes. A primary applies
// its own catalog to the requests of a client with older routes, so the commit alone does not reach all clients.
func (o *Operator) changeCatalog(ctx context.Context, cmd fsm.Command, event string, attrs ...any) error {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if err := o.Operate(ctx, cmd); err != nil {
		return err
	}
	if client := access.FromContext(ctx); client != nil {
		attrs = append(attrs, "role", client.Identity().Role, "client", client.Identity().Name)
	}
	o.logger.Info(event, append(attrs, "version", o.ownership.Topology().Version)...)
	tables := o.stores.attachedTables()
	if tables == nil {
		return nil // No table works while a member runs without tables.
	}
	if err := tables.AwaitCatalog(ctx); err != nil {
		return fmt.Errorf("%w: the change is committed, but may not apply on all nodes yet: %s",
			topology.ErrUnknown, err.Error())
	}
	return nil
}

// OperateMachine runs an operation on a state machine. It returns topology.ErrNotFound if this node has no tables.
func (o *Operator) OperateMachine(ctx context.Context, operation httpjson.MachineOperation) error {
	if tables := o.stores.attachedTables(); tables != nil {
		return tables.OperateMachine(ctx, operation)
	}
	return fmt.Errorf("%w: this node runs no state machines: ask one that does", topology.ErrNotFound)
}

// Tables returns the size and the load of the cluster's tables. A node without tables reports only the catalog.
func (o *Operator) Tables(ctx context.Context) (api.TableReport, error) {
	if tables := o.stores.attachedTables(); tables != nil {
		return tables.TableReport(ctx)
	}
	report := api.NewTableReport()
	report.Tables = tablehost.ListTables(o.ownership.Topology())
	return report, nil
}

// ListTables returns only the tables of that report. It returns ErrNotReady until the node has a topology.
func (o *Operator) ListTables(ctx context.Context) ([]api.TableStats, error) {
	if !o.ownership.Topology().Bootstrapped() {
		return nil, ErrNotReady
	}
	report, err := o.Tables(ctx)
	return report.Tables, err
}

// VerifyTables checks all replicas of the cluster's tables. It returns topology.ErrNotFound if this node declares none.
func (o *Operator) VerifyTables(ctx context.Context, progress func(api.VerifyReport)) (api.VerifyReport, error) {
	if tables := o.stores.attachedTables(); tables != nil {
		return tables.Verify(ctx, progress)
	}
	return api.VerifyReport{}, fmt.Errorf("%w: this node declares no tables, so there is nothing to verify",
		topology.ErrNotFound)
}
