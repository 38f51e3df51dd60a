package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/stats"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablehttp"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

var errNotStarted = fmt.Errorf("%w: the node is starting, or waits for a quorum: "+
	`"clusterkit status" says which`, tableerr.ErrUnavailable)

// Export returns about 1 MiB of a backup of the whole cluster, and the cursor of the following chunk, or "" after the
// last one. The first call has an empty cursor.
func (s *Service) Export(ctx context.Context, cursor string) (json.RawMessage, string, error) {
	if !s.running.Load() {
		return nil, "", errNotStarted
	}
	return s.backups.Export(ctx, cursor)
}

// Import restores a chunk from this cluster or another one. It is idempotent.
func (s *Service) Import(ctx context.Context, chunk json.RawMessage) error {
	if !s.running.Load() {
		return errNotStarted
	}
	return s.backups.Import(ctx, chunk)
}

// Revert reads or conditionally writes rows for "clusterkit table revert". It may be repeated.
func (s *Service) Revert(ctx context.Context, request json.RawMessage) (json.RawMessage, error) {
	if !s.running.Load() {
		return nil, errNotStarted
	}
	return s.backups.Revert(ctx, request)
}

// TableReport returns the response of GET /tables. The caller may modify only its Tables.
func (s *Service) TableReport(ctx context.Context) (tableapi.TableReport, error) {
	if !s.running.Load() {
		return tableapi.TableReport{}, errNotStarted
	}
	return s.reporter.TableReport(ctx)
}

// DescribeTable returns the response of GET /tables/{table}, or topology.ErrNotFound. The caller owns it.
func (s *Service) DescribeTable(ctx context.Context, name string) (tableapi.TableDescription, error) {
	if !s.running.Load() {
		return tableapi.TableDescription{}, errNotStarted
	}
	return s.reporter.DescribeTable(ctx, name)
}

// awaitCatalogOnAllNodes waits until every active node has applied the committed changes of the catalog.
func (s *Service) awaitCatalogOnAllNodes(ctx context.Context) error {
	if !s.running.Load() {
		return errNotStarted
	}
	return s.reporter.AwaitCatalog(ctx)
}

// Verify checks all replicas of the cluster. It calls progress on the caller's goroutine.
func (s *Service) Verify(ctx context.Context, progress func(tableapi.VerifyReport)) (tableapi.VerifyReport, error) {
	if !s.running.Load() {
		return tableapi.VerifyReport{}, attach.ErrNotReady
	}
	return s.scrubber.Verify(ctx, progress)
}

// OperateMachine runs an authorized operation, on any node. Its errors are those of package topology.
func (s *Service) OperateMachine(ctx context.Context, operation tableapi.MachineOperation) error {
	if !s.running.Load() {
		return errNotStarted
	}
	return s.machines.Operate(ctx, operation)
}

// Collect implements attach.Tables.
func (s *Service) Collect(out chan<- prometheus.Metric) {
	if !s.running.Load() || s.tasks.Err() != nil {
		return
	}
	s.reporter.Collect(out)
	stats.CollectScrub(out, s.scrubber.Stats())
}

// CountKeys returns the number of keys of a table in each local replica, by partition index.
func (s *Service) CountKeys(ctx context.Context, table string) (map[int]int, error) {
	if !s.running.Load() {
		return nil, attach.ErrNotReady
	}
	if err := policy.Authorize(ctx, protocol.OpScan, protocol.Key{Table: table}); err != nil {
		return nil, err
	}
	t := s.node.Topology()
	stored := table
	if record := t.Table(table); record != nil {
		stored = record.StorageName()
	}
	counts := make(map[int]int)
	spans := make(map[int]kv.Span)
	s.server.Inspect(func(e *engine.Engine) {
		for _, partition := range e.Status().Partitions {
			counts[partition.Index] = 0
			if !e.Tables.HasDroppedKeys(t, partition.Index, stored) {
				spans[partition.Index], _ = e.Replication.Span(partition.Index)
			}
		}
	})
	for partition, span := range spans {
		count, err := tablestate.CountKeys(s.server.Storage(), span, stored, ctx.Err)
		if errors.Is(err, kv.ErrDamaged) {
			err = fmt.Errorf("%w: %w", tableerr.ErrDamaged, err)
		}
		if err != nil {
			return nil, outcome.Wrap(tableerr.ErrUnavailable, fmt.Errorf("count the keys of table %q: %w", table, err))
		}
		counts[partition] = count
	}
	return counts, nil
}

// ServeKeys serves /tables/{table}/keys of the node's HTTP API, which has authenticated the request.
// It returns topology.ErrNotFound, without a response, if the cluster has never had the table.
func (s *Service) ServeKeys(w http.ResponseWriter, r *http.Request, name string) error {
	return s.serveTable(w, r, name, func(table *tablehttp.Table) { table.ServeNodeAPI(w, r) })
}

// ServeImport is like ServeKeys for POST /tables/{table}/import.
func (s *Service) ServeImport(w http.ResponseWriter, r *http.Request, name string) error {
	return s.serveTable(w, r, name, func(table *tablehttp.Table) {
		switch record := s.node.Topology().Table(name); {
		case record == nil:
			tablehttp.WriteAPIError(w, errNotStarted) // The node's declaration is not recorded yet.
		case tablebackup.HoldsLocks(record.Format):
			tablehttp.WriteAPIError(w, fmt.Errorf("%w: table %q holds locks, and an imported row could give a lock to "+
				"two holders: omit this table, because a lock passes on by itself", tableerr.ErrInvalid, name))
		default:
			table.ServeImport(w, r, record.Options.TTL)
		}
	})
}

// serveTable calls serve with the handler of a table that the client may use. Otherwise it fails like ServeKeys.
func (s *Service) serveTable(w http.ResponseWriter, r *http.Request, name string, serve func(*tablehttp.Table)) error {
	if !s.running.Load() {
		tablehttp.WriteAPIError(w, errNotStarted)
		return nil
	}
	if err := policy.Authorize(r.Context(), protocol.OpDescribe, protocol.Key{Table: name}); err != nil {
		tablehttp.WriteAPIError(w, err)
		return nil
	}
	t := s.node.Topology()
	switch declared, record := s.declared[name], t.Table(name); {
	case declared != nil && declared.HTTP != nil:
		serve(declared.HTTP)
	case record != nil && record.Options.StateMachine:
		tablehttp.WriteAPIError(w, fmt.Errorf("%w: %q is a state machine, and has no keys: "+
			`read it through its program, or see its replicas with "clusterkit table describe"`,
			tableerr.ErrInvalid, name))
	case record != nil:
		serve(tablehttp.NewRecordedTable(s.undeclaredDB, record, t.DeclaringNodes(name)))
	case !s.isAccepted():
		tablehttp.WriteAPIError(w, errNotStarted) // Its catalog may be outdated.
	case router.WasDropped(t, name):
		tablehttp.WriteAPIError(w, fmt.Errorf("%w: %q", tableerr.ErrTableDropped, name))
	default:
		return stats.MissingTable(t, name)
	}
	return nil
}

// ServeCopy serves POST /tables/{table}/copy of the node's HTTP API, which has authenticated the request.
func (s *Service) ServeCopy(w http.ResponseWriter, r *http.Request, from, to string) error {
	if !s.running.Load() || !s.isAccepted() { // Its catalog may be outdated.
		tablehttp.WriteAPIError(w, errNotStarted)
		return nil
	}
	t := s.node.Topology()
	for _, name := range []string{from, to} {
		if err := policy.Authorize(r.Context(), protocol.OpDescribe, protocol.Key{Table: name}); err != nil {
			tablehttp.WriteAPIError(w, err)
			return nil
		}
		if t.Table(name) == nil {
			return stats.MissingTable(t, name)
		}
	}
	if err := tablehttp.ServeCopy(w, r, s.undeclaredDB, t.Table(from), t.Table(to)); err != nil {
		tablehttp.WriteAPIError(w, err)
	}
	return nil
}

// Backlogs returns the backlog of each table with a Reconcile function. Open must have succeeded.
func (s *Service) Backlogs() map[string]reconcile.Backlog { return s.reconcilers.Backlogs() }
