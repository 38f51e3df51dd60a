package machine

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

const (
	// closeTimeout is how long the node waits for a machine to close, when it stops or deletes the replica.
	closeTimeout = 5 * time.Second
	// changeTimeout limits a write that the node makes for itself, such as a trim.
	changeTimeout = 5 * time.Second
	// concurrentSaves limits the snapshots that a node writes for its checkpoints, and concurrentSends those that it
	// sends to other nodes.
	concurrentSaves, concurrentSends = 2, 2
)

// Dir returns the directory that holds the state machines of a node.
func Dir(dataDir string) string { return filepath.Join(dataDir, "machines") }

// Config holds the dependencies of a Manager. All fields are required, but Declared may be empty.
type Config struct {
	Host    attach.Host
	Options attach.TablesConfig
	Router  *router.Router
	// Declared has the program's machines by name. The manager keeps the map.
	Declared map[string]*Declaration
	// Build identifies the binary.
	Build uint64
}

// Manager runs all state machines of the catalog on one node, including those that the program does not declare.
// It implements server.Machines. Its methods may be called concurrently.
type Manager struct {
	config  Config
	host    attach.Host
	logger  *slog.Logger
	started time.Time
	// server is set before Run, and so before the first replica exists.
	server *server.Server

	// registry is never nil. Only the monitor replaces it.
	registry atomic.Pointer[registry]
	// trials has a *trial for each distinct requestTrial.
	trials sync.Map
	// migratingBytes is the disk space that the running migrations may need.
	migratingBytes atomic.Int64
	// changed wakes the monitor, and untidy wakes the janitor.
	changed, untidy chan struct{}
	claims          pathClaims
	reports         *reportExchange
	saves, sends    slots
	// asideWarnings is nil until the first round of the janitor.
	asideWarnings atomic.Pointer[[]topology.ServiceProblem]
	// inspecting allows one inspection of a local replica. comparing allows one call of comparer.compare, so that an
	// operator does not wait behind those of all partitions.
	inspecting, comparing *semaphore.Weighted
	// keeping allows one copy of an old state at a time, so that they do not all count on the same free space.
	keeping *semaphore.Weighted
	// isStopping is set by Stop.
	isStopping atomic.Bool
}

// registry has the running replicas, by the name of their machine in storage. It is immutable.
type registry map[string]*group

// group is a machine and its local replicas.
type group struct {
	*machine
	// replicas has the replicas by partition.
	replicas map[int]*replica
}

// NewManager returns a manager that does nothing until Run. The node must have locked its DataDir.
func NewManager(config Config) (*Manager, error) {
	m := &Manager{
		config: config, host: config.Host, logger: config.Options.Logger, started: time.Now(),
		changed: make(chan struct{}, 1), untidy: make(chan struct{}, 1),
		saves: make(slots, concurrentSaves), sends: make(slots, concurrentSends),
		inspecting: semaphore.NewWeighted(1), comparing: semaphore.NewWeighted(1), keeping: semaphore.NewWeighted(1),
	}
	m.registry.Store(&registry{})
	m.reports = newReportExchange(m)
	if config.Options.Volatile { // The logs are gone, so the states fit none.
		if err := statedir.Remove(Dir(config.Options.DataDir)); err != nil {
			return nil, fmt.Errorf("delete the state machines of a node with StorageVolatile: %w", err)
		}
	}
	return m, nil
}

// SetServer gives the manager the engine that holds the logs. Call it before Run.
func (m *Manager) SetServer(s *server.Server) { m.server = s }

// Run supervises the machines until ctx is done, and then closes them. It waits for the application's code for at most
// closeTimeout. A goroutine that returns later changes no file.
func (m *Manager) Run(ctx context.Context) {
	var janitor sync.WaitGroup
	janitor.Go(func() { m.runJanitor(ctx) })
	(&monitor{Manager: m}).run(ctx)
	janitor.Wait()

	deadline, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for r := range m.allReplicas {
		r.awaitEnd(deadline)
	}
	deadline, cancel = context.WithTimeout(deadline, optionalChecksumTime)
	defer cancel()
	_ = m.inspecting.Acquire(deadline, 1) // A longer checksum ends on its own, in a temporary directory.
}

// spawn starts a goroutine that runs no application code, and that the node waits for. It reports false if the node
// has stopped.
func (m *Manager) spawn(task func()) bool { return m.config.Router.Tasks().Go(task) }

// allReplicas yields the local replicas, in no particular order.
func (m *Manager) allReplicas(yield func(*replica) bool) {
	for _, g := range *m.registry.Load() {
		for _, r := range g.replicas {
			if !yield(r) {
				return
			}
		}
	}
}

// replica returns the local replica of the machine with a name in storage, or nil.
func (m *Manager) replica(storage string, partition int) *replica {
	if g := (*m.registry.Load())[storage]; g != nil {
		return g.replicas[partition]
	}
	return nil
}

// replicaOf returns the local replica of the machine that a record of the catalog describes, or nil.
func (m *Manager) replicaOf(record *topology.Table, partition int) *replica {
	if r := m.replica(record.StorageName(), partition); r != nil && r.machine.isFor(record) {
		return r
	}
	return nil
}

// Deliver implements server.Machines.
func (m *Manager) Deliver(events []tablestate.LogEvent) {
	for _, event := range events {
		if event.Replaced {
			for _, g := range *m.registry.Load() {
				if r := g.replicas[event.Partition]; r != nil {
					r.log.noteReplaced()
				}
			}
		} else if r := m.replica(string(format.OwnerOf(event.Change.Key)), event.Partition); r != nil {
			r.log.noteChange(event.Change)
		}
	}
}

// MayJoin implements server.Machines.
func (m *Manager) MayJoin(t *topology.Topology, partition int, node string) bool {
	p := t.Partitions[partition]
	candidate, isNeeded := p.Replica(node), p.InSync() < t.MinInSyncReplicas(p)
	for _, record := range t.Tables {
		if !record.Options.StateMachine {
			continue
		}
		r := m.replicaOf(record, partition)
		if r == nil || candidate == nil || !r.leader.mayJoin(p.Epoch, candidate, isNeeded) {
			return false
		}
	}
	return true
}

// PartitionBytes implements server.Machines.
func (m *Manager) PartitionBytes() map[int]int64 {
	sizes := make(map[int]int64)
	for r := range m.allReplicas {
		sizes[r.partition] += r.bytes.Load()
	}
	return sizes
}

// SplitObstacle returns why this node could not split its machines and those of the catalog, or "".
func (m *Manager) SplitObstacle() string {
	// The node's copy of the catalog may not have its own declarations yet.
	for _, name := range slices.Sorted(maps.Keys(m.config.Declared)) {
		if !m.config.Declared[name].Prunes {
			return fmt.Sprintf("the state machine %q cannot drop the keys of other partitions: give it a Prune method",
				name)
		}
	}
	self := m.host.Topology().Node(m.host.ID())
	for _, record := range m.host.Topology().Tables {
		if self != nil && self.HasMachineProblem(record.Name, topology.ProblemMachineSaveFailing) {
			return fmt.Sprintf("it cannot save the state machine %q: see clusterkit status", record.Name)
		}
		if record.Options.StateMachine && m.config.Declared[record.Name] == nil {
			return fmt.Sprintf("its program does not declare the state machine %q: deploy or drop it", record.Name)
		}
	}
	var needed int64
	for r := range m.allReplicas {
		if r.durableState().Checks.Differs() {
			return fmt.Sprintf("the %v differs: follow the advice of clusterkit status", r)
		}
		needed += r.splitBytes()
	}
	if err := m.checkRoom(needed); err != nil {
		return "a split copies its state machines, but " + err.Error()
	}
	return ""
}

// changeLog commits a change of a machine's log, and returns its revision. With an epoch other than 0, the change
// happens only in that epoch. It never reaches a machine that has replaced the one with this record.
func (m *Manager) changeLog(
	ctx context.Context, record *topology.Table, shard router.Shard, epoch uint64, change protocol.LogChange,
) (uint64, error) {
	// The change is the node's own, even if it serves an operator's request. No client may make one.
	ctx, cancel := context.WithTimeout(access.NewContext(ctx, nil), changeTimeout)
	defer cancel()
	call := protocol.Call{ID: m.config.Router.NewCallID()}
	if epoch != 0 {
		call.Fence = protocol.Fence{Partition: shard.Partition, Epoch: epoch}
	}
	request := protocol.Request{
		Op: protocol.OpWrite, CatalogVersion: max(record.Created, record.RestoredAt),
		Write: protocol.Write{Scope: protocol.Key{Table: record.Name}, Calls: []protocol.Call{call}, Log: change},
	}
	var response protocol.Response
	err := m.config.Router.SendToShard(ctx, shard, &request, &response)
	return response.Revision, cmp.Or(err, tableerr.FromResponse(&response))
}

// Statuses returns the condition of the local replicas, sorted by machine and partition.
func (m *Manager) Statuses() []Status {
	var statuses []Status
	for _, g := range *m.registry.Load() {
		for _, partition := range slices.Sorted(maps.Keys(g.replicas)) {
			statuses = append(statuses, g.replicas[partition].status())
		}
	}
	slices.SortStableFunc(statuses, func(a, b Status) int { return cmp.Compare(a.Machine, b.Machine) })
	return statuses
}

func (m *Manager) wakeMonitor() { wakeup.Signal(m.changed) }

// pathClaims has the directories that are being deleted. No replica starts in one of them. The zero value is empty,
// and the methods may be called concurrently.
type pathClaims struct{ paths sync.Map }

// claim reports false if the path is already claimed.
func (c *pathClaims) claim(path string) bool {
	_, taken := c.paths.LoadOrStore(path, true)
	return !taken
}

func (c *pathClaims) release(path string) { c.paths.Delete(path) }
