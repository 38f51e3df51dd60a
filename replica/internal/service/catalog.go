package service

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/stats"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// catalog indexes the tables of one topology. It is immutable.
type catalog struct {
	topology *topology.Topology
	// tables has every name that a request may use. Besides the tables of the topology, those are their suspects
	// tables, the hidden tables of a restore, and the names by which a sealed restore reads what it replaces.
	tables map[string]*catalogTable
}

// catalogTable says how the requests for one name are served.
type catalogTable struct {
	topology.Table
	// restoredRevision is the revision that a key of a hidden table gets. It is 0 for any other table.
	restoredRevision uint64
	// isReplaced means that the unfinished restore has a table with this name.
	isReplaced bool
}

func indexTables(t *topology.Topology) map[string]*catalogTable {
	tables := make(map[string]*catalogTable, 2*len(t.Tables))
	for _, table := range t.Tables {
		tables[table.Name] = &catalogTable{Table: *table}
		suspects := topology.Table{Created: table.Created, RestoredAt: table.RestoredAt}
		if table.Storage != "" {
			suspects.Storage = protocol.SuspectTable(table.Storage)
		}
		tables[protocol.SuspectTable(table.Name)] = &catalogTable{Table: suspects}
	}
	if t.Restore == nil {
		return tables
	}
	for _, hidden := range t.Restore.Tables {
		tables[hidden.Storage] = &catalogTable{
			Table: topology.Table{
				Created: hidden.Created, Options: topology.TableOptions{StateMachine: hidden.Options.StateMachine},
			},
			restoredRevision: t.Restore.Revision,
		}
		if replaced := tables[hidden.Name]; replaced != nil {
			replaced.isReplaced = true
			tables[protocol.ReplacedTable(hidden.Storage)] = &catalogTable{
				Table: topology.Table{
					Created: t.Restore.SealedAt, Storage: replaced.StorageName(),
					Options: topology.TableOptions{StateMachine: replaced.Options.StateMachine},
				},
			}
		}
	}
	return tables
}

// isSealed reports whether the calls of a table must wait for a restore.
func (c *catalog) isSealed(table *catalogTable) bool {
	return table.isReplaced && c.topology.IsSealed()
}

// storageName returns the name under which the engine knows a table.
func (c *catalog) storageName(name string) string {
	if table := c.tables[name]; table != nil && table.Storage != "" {
		return table.Storage
	}
	return name
}

// latestCatalog returns the catalog of the node's current topology. It takes no lock.
func (s *Service) latestCatalog() *catalog {
	t := s.node.Topology()
	cached := s.catalog.Load()
	if cached != nil && cached.topology == t {
		return cached
	}
	c := &catalog{topology: t}
	if cached != nil && slices.Equal(cached.topology.Tables, t.Tables) && cached.topology.Restore == t.Restore {
		c.tables = cached.tables
	} else {
		c.tables = indexTables(t)
	}
	s.catalog.Store(c)
	return c
}

// apply checks the tables of a valid request, and applies their recorded options. In a request for the engine, it
// replaces their names by those in storage. It returns StatusOK, or the status and the message of a refusal.
func (c *catalog) apply(in *incoming) (protocol.Status, string) {
	op := &in.Operation
	request := &op.Request
	tables, primaryOnly := 0, 0
	var formats protocol.FormatSum
	var first *catalogTable
	hasStorageNames := false
	for name := range request.Tables {
		table := c.tables[name]
		if table == nil {
			return c.explainMissing(name)
		}
		if table.RestoredAt != 0 && request.CatalogVersion != 0 && request.CatalogVersion < table.Created {
			// The engine does not connect the drop of this name with the table's name in storage.
			return protocol.StatusTableDropped, fmt.Sprintf("the call or the watch began before the drop of %q", name)
		}
		isMaintenance := request.Write.Log.Kind > protocol.LogCommand
		if isMaintenance && request.CatalogVersion < table.RestoredAt {
			// A trim that has waited for the seal would otherwise delete the restored snapshot.
			return protocol.StatusTableDropped, fmt.Sprintf("a restore has replaced the state machine %q", name)
		}
		if c.isSealed(table) && request.Op != protocol.OpDescribe {
			return protocol.StatusOverloaded, protocol.SealedMessage
		}
		if misuse := table.checkKind(request); misuse != "" {
			return protocol.StatusInvalid, misuse
		}
		request.Write.Log.Version = table.Version
		first = cmp.Or(first, table)
		hasStorageNames = hasStorageNames || table.Storage != ""
		// The engine may be behind this catalog. It must know of the drops that have preceded the table.
		request.TopologyVersion = max(request.TopologyVersion, table.Created, table.RestoredAt)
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
		table := c.tables[m.Key.Table]
		options := table.Options
		if m.TTL == 0 {
			m.TTL = options.TTL
			m.InheritsTTL = true
		}
		m.WallClock = options.WallClockTTL
		m.RestoredRevision = table.restoredRevision
	}
	if added := c.topology.FieldsAddedAt; request.Write.IsBlindTo(added) {
		// No epoch is 0, so this read conflicts. Unlike a refusal here, that comes after the search for a repetition.
		request.Write.Reads, request.Write.ReadEpoch = []protocol.Read{{Key: request.Write.Mutations[0].Key}}, 0
		request.TopologyVersion = max(request.TopologyVersion, added)
	}
	request.CatalogVersion = min(cmp.Or(request.CatalogVersion, c.topology.Version), c.topology.Version)
	op.PrimaryOnly = tables > 0 && primaryOnly == tables
	op.Mixed = primaryOnly > 0 && primaryOnly < tables
	if !isForEngine(request.Op) {
		return protocol.StatusOK, ""
	}
	in.table = first
	// The scope and the claims of a request may name tables that it neither reads nor writes.
	scope := request.Write.Scope.Table
	if hasStorageNames || len(request.Priority.Claims) > 0 || c.storageName(scope) != scope {
		request.RenameTables(c.storageName)
	}
	return protocol.StatusOK, ""
}

func (c *catalog) explainMissing(name string) (protocol.Status, string) {
	if router.WasDropped(c.topology, name) {
		return protocol.StatusTableDropped, fmt.Sprintf("to use table %q again, declare it on a node with New", name)
	}
	return protocol.StatusUnknownTable, fmt.Sprintf("the cluster has no table %q: declare it on a node with New", name)
}

// describe sets the response to an OpDescribe that apply has accepted.
func (c *catalog) describe(in *incoming) {
	name := in.Request.Keys[0].Table
	description := rawtable.Describe(c.topology, name, c.tables[name].Format)
	in.Response.Result, _ = json.Marshal(description) // The type always has a JSON form.
	in.Response.TopologyVersion = c.topology.Version
	in.Response.Revision = uint64(c.tables[name].FormatID)
	for _, prefix := range policy.WritablePrefixes(in.client, name) {
		in.Response.Records = append(in.Response.Records, protocol.Record{Name: prefix})
	}
}

// applyAwaitedCatalog is server.Config.Admit. It applies the catalog to a request that has arrived before its topology.
func (s *Service) applyAwaitedCatalog(op *tablestate.Operation) (refusal string) {
	if in, ok := op.Context.(*incoming); ok && in.awaitsCatalog {
		_, refusal = s.latestCatalog().apply(in)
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
	s.warnOfLimitedFormats()
	for _, recorded := range s.node.Topology().Tables {
		declared := s.declared[recorded.Name]
		if declared == nil {
			continue
		}
		if differences := stats.Differences(recorded, declared.Table); len(differences) > 0 {
			s.logger.Warn("a table's declaration differs from its record; "+
				`the recorded options apply until "clusterkit table alter" changes them`,
				"table", recorded.Name, "differences", strings.Join(differences, "; "))
		}
	}
}
