package service

import (
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// catalogTimeout limits a change of the catalog whose context has no deadline.
const catalogTimeout = 10 * time.Second

// AlterTable commits the command, and waits until all active nodes have applied it.
func (s *Service) AlterTable(ctx context.Context, cmd fsm.AlterTable) error {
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
	return s.changeCatalog(ctx, cmd, "table altered", attrs...)
}

// DropTable commits the command, and waits until all active nodes have applied it.
func (s *Service) DropTable(ctx context.Context, cmd fsm.DropTable) error {
	return s.changeCatalog(ctx, cmd, "table dropped", "table", cmd.Name)
}

// changeCatalog commits a command, logs the event with its client, and waits for the other nodes. A primary applies
// its own catalog to the requests of a client with older routes, so the commit alone does not reach all clients.
func (s *Service) changeCatalog(ctx context.Context, cmd fsm.Command, event string, attrs ...any) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, catalogTimeout)
		defer cancel()
	}
	if err := s.node.Operate(ctx, cmd); err != nil {
		return err
	}
	if client := access.FromContext(ctx); client != nil {
		attrs = append(attrs, "role", client.Identity().Role, "client", client.Identity().Name)
	}
	s.logger.Info(event, append(attrs, "version", s.node.Topology().Version)...)
	if err := s.awaitCatalogOnAllNodes(ctx); err != nil {
		return fmt.Errorf("%w: the change is committed, but may not apply on all nodes yet: %s",
			topology.ErrUnknown, err.Error())
	}
	return nil
}
