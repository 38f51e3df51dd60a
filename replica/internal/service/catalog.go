package service

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/topology"
)

// catalog indexes the tables of one topology. It is immutable.
type catalog struct {
	topology *topology.Topology
	// tables also has the suspects table of each recorded table, with a record that has only Created.
	tables map[string]*topology.Table
}

// latestCatalog returns the catalog of the node's current topology. It takes no lock.
func (s *Service) latestCatalog() *catalog {
	t := s.node.Topology()
	cached := s.catalog.Load()
	if cached != nil && cached.topology == t {
		return cached
	}
	c := &catalog{topology: t}
	if cached != nil && slices.Equal(cached.topology.Tables, t.Tables) {
		c.tables = cached.tables
	} else {
		c.tables = make(map[string]*topology.Table, 2*len(t.Tables))
		for _, table := range t.Tables {
			c.tables[table.Name] = table
			c.tables[protocol.SuspectTable(table.Name)] = &topology.Table{Created: table.Created}
		}
	}
	s.catalog.Store(c)
	return c
}

// apply checks the tables of a valid request, and applies their recorded options. It returns StatusOK, or the
// status and the message of a refusal.
func (c *catalog) apply(op *engine.Operation) (protocol.Status, string) {
	request := &op.Request
	tables, primaryOnly := 0, 0
	var formats protocol.FormatSum
	for name := range request.Tables {
		table := c.tables[name]
		if table == nil {
			return c.explainMissing(name)
		}
		// The engine may be behind this catalog. It must know of the drops that have preceded the table.
		request.TopologyVersion = max(request.TopologyVersion, table.Created)
		tables++
		formats = formats.Plus(table.FormatID)
		if table.Options.PrimaryOnly {
			primaryOnly++
		}
	}
	if request.Formats != 0 && request.Formats != formats {
		return protocol.StatusTableDropped, "the name now belongs to a table with another type or codec: " +
			"repeat the call to compare this program with that table"
	}
	for i := range request.Write.Mutations {
		m := &request.Write.Mutations[i]
		options := c.tables[m.Key.Table].Options
		if m.TTL == 0 {
			m.TTL = options.TTL
			m.InheritsTTL = true
		}
		m.WallClock = options.WallClockTTL
	}
	request.CatalogVersion = min(cmp.Or(request.CatalogVersion, c.topology.Version), c.topology.Version)
	op.PrimaryOnly = tables > 0 && primaryOnly == tables
	op.Mixed = primaryOnly > 0 && primaryOnly < tables
	return protocol.StatusOK, ""
}

func (c *catalog) explainMissing(name string) (protocol.Status, string) {
	if c.topology.WasDropped(name) {
		return protocol.StatusTableDropped, fmt.Sprintf("to use table %q again, declare it on a node with New", name)
	}
	return protocol.StatusUnknownTable, fmt.Sprintf("the cluster has no table %q: declare it on a node with New", name)
}

// describe sets the response to an OpDescribe that apply has accepted.
func (c *catalog) describe(in *incoming) {
	name := in.Request.Keys[0].Table
	in.Response.Result, _ = json.Marshal(c.tables[name].Format) // The type always has a JSON form.
	in.Response.Revision = uint64(c.tables[name].FormatID)
	for _, prefix := range in.client.WritablePrefixes(name) {
		in.Response.Records = append(in.Response.Records, protocol.Record{Name: prefix})
	}
}

// applyAwaitedCatalog is server.Config.Admit. It applies the catalog to a request that has arrived before its topology.
func (s *Service) applyAwaitedCatalog(op *engine.Operation) (refusal string) {
	if in, ok := op.Context.(*incoming); ok && in.awaitsCatalog {
		_, refusal = s.latestCatalog().apply(op)
	}
	return refusal
}

// isAccepted reports whether the cluster has registered this process, and with it the program's declarations.
func (s *Service) isAccepted() bool {
	if s.accepted.Load() {
		return true
	}
	self := s.node.Topology().Node(s.nodeID)
	if self == nil || self.Incarnation != s.node.Incarnation() {
		return false
	}
	s.accepted.Store(true)
	return true
}

// reviewDeclarations waits for the registration, and logs how the declarations differ from the catalog.
func (s *Service) reviewDeclarations() {
	for version := s.node.Topology().Version; !s.isAccepted(); version = s.node.Topology().Version {
		if s.node.WaitVersion(s.tasks.Context(), version+1) != nil {
			return
		}
	}
	for _, recorded := range s.node.Topology().Tables {
		declared := s.declared[recorded.Name]
		if declared == nil {
			continue
		}
		if differences := recorded.Differences(declared.Table); len(differences) > 0 {
			s.logger.Warn("a table's declaration differs from its record; "+
				`the recorded options apply until "clusterkit table alter" changes them`,
				"table", recorded.Name, "differences", strings.Join(differences, "; "))
		}
	}
}
