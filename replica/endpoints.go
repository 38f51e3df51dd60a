package replica

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/replica/internal/backup"
	"github.com/skshohagmiah/clusterkit/replica/internal/stats"
)

// valueFormat is the part of a table's codec that does not depend on the type of its values.
type valueFormat interface {
	Name() string
	backup.Format
}

var errNotStarted = fmt.Errorf("%w: the node has not started", ErrUnavailable)

// Export implements tablehost.Service.
func (s *store) Export(ctx context.Context, cursor string) (json.RawMessage, string, error) {
	if !s.running.Load() {
		return nil, "", errNotStarted
	}
	return s.backups.Export(ctx, cursor)
}

// Import implements tablehost.Service.
func (s *store) Import(ctx context.Context, chunk json.RawMessage) error {
	if !s.running.Load() {
		return errNotStarted
	}
	return s.backups.Import(ctx, chunk)
}

// TableReport implements tablehost.Service.
func (s *store) TableReport(ctx context.Context) (api.TableReport, error) {
	if !s.running.Load() {
		return api.TableReport{}, errNotStarted
	}
	return s.reporter.TableReport(ctx)
}

// Collect implements tablehost.Service.
func (s *store) Collect(out chan<- prometheus.Metric) {
	if !s.running.Load() || s.tasks.Err() != nil {
		return
	}
	s.reporter.Collect(out)
	for table, backlog := range s.reconcilers.Backlogs() {
		stats.CollectParkedKeys(out, table, backlog.Parked)
	}
}
