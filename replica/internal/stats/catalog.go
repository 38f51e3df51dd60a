package stats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// tableID distinguishes a table from a dropped one with the same name.
type tableID struct {
	name    string
	created uint64
}

func idOf(table *topology.Table) tableID { return tableID{name: table.Name, created: table.Created} }

// counterSet has the counters for the tables of one topology. It is immutable, except for the counts.
type counterSet struct {
	topology *topology.Topology
	// byName also has the entry "" for all other requests, so that a client cannot add entries.
	byName map[string]*tableCounters
	// byStorage has the same counters, by the names of the tables in storage.
	byStorage map[string]*tableCounters
}

// latestTables returns the counters for the node's current topology. It locks and allocates only after the topology
// has changed.
func (c *Counters) latestTables() *counterSet {
	if set := c.tables.Load(); set.topology == c.view.Topology() {
		return set
	}
	c.tablesMu.Lock()
	defer c.tablesMu.Unlock()
	set := c.tables.Load().advance(c.view.Topology())
	c.tables.Store(set)
	return set
}

// advance returns the set for a later topology. The tables that remain keep their counters.
func (s *counterSet) advance(t *topology.Topology) *counterSet {
	if slices.Equal(s.topology.Tables, t.Tables) {
		return &counterSet{topology: t, byName: s.byName, byStorage: s.byStorage}
	}
	byName := map[string]*tableCounters{"": s.byName[""]}
	byStorage := make(map[string]*tableCounters, len(t.Tables))
	for _, table := range t.Tables {
		counters := s.byName[table.Name]
		if counters == nil || counters.id != idOf(table) {
			counters = &tableCounters{id: idOf(table)}
		}
		byName[table.Name] = counters
		byStorage[table.StorageName()] = counters
	}
	return &counterSet{topology: t, byName: byName, byStorage: byStorage}
}

// DescribeTable returns the response of GET /tables/{table}. The caller owns the result.
func (r *Reporter) DescribeTable(ctx context.Context, name string) (tableapi.TableDescription, error) {
	t := r.host.Topology()
	description, err := describeRecord(t, name)
	if err != nil {
		return tableapi.TableDescription{}, err
	}
	responses := r.gatherReports(ctx, t, reportRequest{MinVersion: t.Version, Compare: name})
	if err := r.interruption(ctx); err != nil {
		return tableapi.TableDescription{}, err
	}
	merged := mergeReports(t, responses)
	merged.setFigures(&description.TableStats)
	description.Unreachable = merged.Unreachable
	description.Replicas = mergeReplicas(responses)
	for _, response := range responses {
		if len(response.report.Differences) > 0 {
			description.Differences[response.node.ID] = response.report.Differences
		}
	}
	return description, nil
}

// differences describes how this node's declaration of a table, if it has one, differs from the record.
func (r *Reporter) differences(name string) []string {
	recorded := r.host.Topology().Table(name)
	declared, isDeclared := r.declared[name]
	if recorded == nil || !isDeclared {
		return nil
	}
	return Differences(recorded, declared)
}

// confirmRetryInterval is the delay before AwaitCatalog asks a node again.
const confirmRetryInterval = 50 * time.Millisecond

// AwaitCatalog waits until every active node has applied all changes that any of them had applied before the call.
// A node that is down must apply its own registration before it serves again, and with it those changes.
func (r *Reporter) AwaitCatalog(ctx context.Context) error {
	version := r.host.Topology().Version
	highest, err := r.awaitVersion(ctx, version)
	if err == nil && highest > version {
		// A repeated operation changes nothing, so it can return on a node that has not applied the first attempt.
		_, err = r.awaitVersion(ctx, highest)
	}
	return err
}

// awaitVersion waits until every active node has applied a topology version. It returns the highest of their versions.
func (r *Reporter) awaitVersion(ctx context.Context, version uint64) (highest uint64, _ error) {
	if err := r.host.WaitVersion(ctx, version); err != nil {
		return 0, err
	}
	t := r.host.Topology()
	versions := make([]uint64, len(t.Nodes))
	errs := make([]error, len(t.Nodes))
	var requests sync.WaitGroup
	for i, node := range t.Nodes {
		if node.ID != r.host.ID() {
			requests.Go(func() { versions[i], errs[i] = r.awaitVersionOn(ctx, node.ID, version) })
		}
	}
	requests.Wait()
	return slices.Max(append(versions, t.Version)), errors.Join(errs...)
}

// awaitVersionOn waits until another node has applied a topology version, and returns that node's version.
// It returns 0 if the node no longer serves tables.
func (r *Reporter) awaitVersionOn(ctx context.Context, id string, version uint64) (uint64, error) {
	for {
		if node := r.host.Topology().Node(id); node == nil || checkServesTables(node) != nil {
			return 0, nil
		}
		report, err := r.fetchReport(ctx, id, reportRequest{MinVersion: version, VersionOnly: true})
		if err == nil {
			return report.Version, nil
		}
		if r.tasks.Err() != nil || !wakeup.Sleep(ctx, confirmRetryInterval) {
			return 0, fmt.Errorf("node %s: %w", id, err)
		}
	}
}
