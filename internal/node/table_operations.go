package node

import (
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/topology"
)

// DescribeTable returns the record of a table, with the figures and the differences that the nodes report.
// The caller owns the result.
func (n *Node) DescribeTable(ctx context.Context, name string) (api.TableDescription, error) {
	t := n.Topology()
	if !t.Bootstrapped() {
		return api.TableDescription{}, ErrNotReady
	}
	if tables := n.attachedTables(); tables != nil {
		return tables.DescribeTable(ctx, name)
	}
	return tablehost.DescribeTable(t, name)
}

// AlterTable commits the command, and waits until all active nodes have applied it.
func (n *Node) AlterTable(ctx context.Context, cmd fsm.AlterTable) error {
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
	if cmd.ResetFormat {
		attrs = append(attrs, "reset_format", true)
	}
	return n.changeCatalog(ctx, cmd, "table altered", attrs...)
}

// DropTable commits the command, and waits until all active nodes have applied it.
func (n *Node) DropTable(ctx context.Context, cmd fsm.DropTable) error {
	return n.changeCatalog(ctx, cmd, "table dropped", "table", cmd.Name)
}

// changeCatalog commits a command, logs the event with its client, and waits for the other nodes. A primary applies
// its own catalog to the requests of a client with older routes, so the commit alone does not reach all clients.
func (n *Node) changeCatalog(ctx context.Context, cmd fsm.Command, event string, attrs ...any) error {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if err := n.Operate(ctx, cmd); err != nil {
		return err
	}
	if client := access.FromContext(ctx); client != nil {
		attrs = append(attrs, "role", client.Identity().Role, "client", client.Identity().Name)
	}
	n.logger.Info(event, append(attrs, "version", n.Topology().Version)...)
	tables := n.attachedTables()
	if tables == nil {
		return nil // No table works while a member runs without tables.
	}
	if err := tables.AwaitCatalog(ctx); err != nil {
		return fmt.Errorf("%w: the change is committed, but may not apply on all nodes yet: %s",
			topology.ErrUnknown, err.Error())
	}
	return nil
}
