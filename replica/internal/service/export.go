package service

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// exportPageBytes is the size of the records at which a response to OpExport is complete.
	exportPageBytes = 512 << 10
	// An open snapshot keeps overwritten data on disk and in memory. A node therefore keeps at most maxIdleSnapshots,
	// each for snapshotIdleTimeout after its last page. A backup repeats the partition of a closed one.
	maxIdleSnapshots    = 8
	snapshotIdleTimeout = 2 * time.Minute
	// maxExportPages limits the pages that a node reads at a time.
	maxExportPages = 8
	// A node that receives writes pauses after each page, for exportPauseFactor times as long as it has read, and at
	// most for maxExportPause. The rest of the backup waits too, which leaves CPU and disk time to the writes.
	exportPauseFactor = 3
	maxExportPause    = 100 * time.Millisecond
)

// exportSnapshot is an open export of one partition.
type exportSnapshot struct {
	pager
	id        uint64
	idleSince time.Time
}

// pager reads a snapshot of all tables, or one of a state machine. One goroutine uses it at a time.
type pager interface {
	// readPage returns the response for a position, which has Records only if more pages follow.
	readPage(context.Context, protocol.Export) (protocol.Response, error)
	// Close releases the snapshot. After an error, the last page may be incomplete.
	Close() error
}

// tablePager is the pager of all tables.
type tablePager struct {
	*tablestate.Export
	// header has the fields that all responses share.
	header protocol.Response
	names  tableNames
}

// tableNames translates names in storage. It is not safe for concurrent use.
type tableNames struct {
	// restored maps the storage name of each restored table to its name.
	restored map[string]string
	// lastStored and lastName save an allocation for each further key of a table.
	lastStored, lastName string
}

func newTableNames(t *topology.Topology) tableNames {
	names := tableNames{restored: make(map[string]string)}
	for _, table := range t.Tables {
		if table.Storage != "" {
			names.restored[table.Storage] = table.Name
		}
	}
	return names
}

// of returns the name by which the application knows a table, or false if the library owns the table.
func (n *tableNames) of(stored []byte) (name string, ok bool) {
	if n.lastStored != string(stored) {
		n.lastStored = string(stored)
		n.lastName = cmp.Or(n.restored[n.lastStored], n.lastStored)
	}
	return n.lastName, !isInternalTable(n.lastName)
}

// backupEntry returns a record as a backup has it.
func backupEntry(table string, key []byte, r protocol.Record) tablebackup.Entry {
	return tablebackup.Entry{
		Table: table, Key: key, Value: r.Value,
		TTL: r.TTL, InheritsTTL: r.InheritsTTL, Remaining: r.Remaining, Deadline: r.Deadline,
	}
}

func (p *tablePager) readPage(_ context.Context, position protocol.Export) (protocol.Response, error) {
	var packer tablebackup.Packer
	if len(position.From) > 0 { // Only a large partition has a second page.
		packer.Grow(exportPageBytes + exportPageBytes/4)
	}
	next, err := p.Read(position.From, exportPageBytes, func(stored, key []byte, r protocol.Record) {
		if table, ok := p.names.of(stored); ok {
			packer.Add(backupEntry(table, key, r))
		}
	})
	page := p.header
	page.Result = packer.Bytes()
	if next != nil {
		page.Records = []protocol.Record{{Value: next}}
	}
	return page, err
}

// idleSnapshots holds the snapshots between two requests. A request takes its snapshot out, so nothing else uses or
// closes it. The methods may be called concurrently.
type idleSnapshots struct {
	mu sync.Mutex
	// snapshots is ordered by idleSince.
	snapshots []*exportSnapshot
}

// take removes and returns a snapshot, or returns nil.
func (idle *idleSnapshots) take(id uint64) *exportSnapshot {
	idle.mu.Lock()
	defer idle.mu.Unlock()
	i := slices.IndexFunc(idle.snapshots, func(snapshot *exportSnapshot) bool { return snapshot.id == id })
	if i < 0 {
		return nil
	}
	snapshot := idle.snapshots[i]
	idle.snapshots = slices.Delete(idle.snapshots, i, i+1)
	return snapshot
}

func (idle *idleSnapshots) put(snapshot *exportSnapshot) {
	idle.mu.Lock()
	snapshot.idleSince = time.Now()
	idle.snapshots = append(idle.snapshots, snapshot)
	idle.mu.Unlock()
	idle.prune()
}

// prune closes the snapshots that exceed a limit.
func (idle *idleSnapshots) prune() {
	idle.mu.Lock()
	defer idle.mu.Unlock()
	for len(idle.snapshots) > 0 {
		oldest := idle.snapshots[0]
		if len(idle.snapshots) <= maxIdleSnapshots && time.Since(oldest.idleSince) < snapshotIdleTimeout {
			return
		}
		_ = oldest.Close() // Its pages so far had no error.
		idle.snapshots = slices.Delete(idle.snapshots, 0, 1)
	}
}

// pruneSnapshots runs until the node stops. Storage then closes the remaining iterators.
func (s *Service) pruneSnapshots() {
	for wakeup.Sleep(s.tasks.Context(), snapshotIdleTimeout/8) {
		s.snapshots.prune()
	}
}

// startExport reads the page of an OpExport on another goroutine.
func (s *Service) startExport(in *incoming) disposition {
	select {
	case s.exportSlots <- struct{}{}:
	default:
		in.refuse(protocol.StatusOverloaded, "node "+s.nodeID+" serves too many backups")
		return completed
	}
	ctx, cancel := context.WithCancel(s.tasks.Context())
	in.cancelRead = cancel
	finish := func(response protocol.Response) {
		cancel()
		<-s.exportSlots
		in.Response = response
		in.Complete()
	}
	if !s.tasks.Go(func() { finish(s.exportPage(ctx, &in.Request)) }) {
		finish(protocol.Response{Status: protocol.StatusRedirect, Message: "the node has stopped"})
		return completed
	}
	return started
}

func (s *Service) exportPage(ctx context.Context, request *protocol.Request) protocol.Response {
	snapshot := s.snapshots.take(request.Export.Snapshot)
	if snapshot == nil && request.Export.Snapshot != 0 {
		return protocol.Response{Status: protocol.StatusCompacted, Message: "the primary does not have the snapshot"}
	}
	if snapshot == nil {
		open := s.openTables
		if request.Export.Machine != "" {
			open = s.openMachine
		}
		opened, refusal := open(ctx, request)
		if opened == nil {
			return refusal
		}
		id := max(rand.Uint64(), 1) //#nosec G404 -- every sender may read all snapshots
		snapshot = &exportSnapshot{pager: opened, id: id}
	}

	defer s.yieldToWrites(ctx, time.Now())
	response, err := snapshot.readPage(ctx, request.Export)
	response.LockID = snapshot.id
	if len(response.Records) > 0 {
		s.snapshots.put(snapshot)
	} else if err := errors.Join(err, snapshot.Close()); err != nil {
		return s.handleExportError(err)
	}
	return response
}

// yieldToWrites pauses after a page if the node has written its log since the previous page.
func (s *Service) yieldToWrites(ctx context.Context, pageStarted time.Time) {
	if s.loggedSinceExport.Swap(false) {
		wakeup.Sleep(ctx, min(exportPauseFactor*time.Since(pageStarted), maxExportPause))
	}
}

// observeLogWrite is server.Config.OnLogWrite.
func (s *Service) observeLogWrite(took time.Duration) {
	s.counters.ObserveLogWrite(took)
	s.loggedSinceExport.Store(true)
}

// isInternalTable reports whether the library owns a table. Its name starts with a control character.
func isInternalTable(name string) bool { return name < " " }

// openTables takes the steps that tablestate/export.go describes. It returns a pager, or nil and the refusal.
func (s *Service) openTables(ctx context.Context, request *protocol.Request) (pager, protocol.Response) {
	before := s.submitExport(ctx, request)
	if before.Response.Status != protocol.StatusOK {
		return nil, before.Response
	}
	index, err := before.Export.Open(s.server.Storage())
	if err != nil {
		return nil, s.handleExportError(err)
	}
	header := s.submitExport(ctx, request).Response
	t := s.node.Topology()
	isLater := func(dropped topology.DroppedTable) bool { return dropped.Index > before.Response.TopologyVersion }
	changed := header.Epoch != before.Response.Epoch || slices.ContainsFunc(t.DroppedTables, isLater)
	if header.Status == protocol.StatusOK && changed {
		header = protocol.Response{Status: protocol.StatusRedirect, Message: "the topology has changed"}
	}
	if header.Status != protocol.StatusOK {
		_ = before.Export.Close() // It has read no record.
		return nil, header
	}
	header.ReadIndex = index
	header.Clock = before.Export.Clock()
	return &tablePager{Export: before.Export, header: header, names: newTableNames(t)}, protocol.Response{}
}

// submitExport passes an OpExport or an OpReadLog to the engine, and returns the complete operation.
func (s *Service) submitExport(ctx context.Context, request *protocol.Request) *tablestate.Operation {
	in := s.newLocalIncoming(request)
	in.Context = in
	s.server.Submit(&in.Operation)
	s.awaitLocal(ctx, in)
	return &in.Operation
}

// handleExportError returns the response that makes the sender repeat the partition. The engine then decides whether
// a replica can serve it.
func (s *Service) handleExportError(err error) protocol.Response {
	if damage, ok := errors.AsType[*kv.DamageError](err); ok {
		s.server.Inspect(func(e *engine.Engine) { e.Replication.Repairs().ReportDamage(damage.Span) })
		return protocol.Response{Status: protocol.StatusCompacted, Message: "the snapshot is damaged: " + err.Error()}
	}
	return protocol.Response{Status: protocol.StatusRedirect, Message: "reading the snapshot failed: " + err.Error()}
}
