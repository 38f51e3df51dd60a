package replication

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/rounds"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
)

// Config holds the parameters of a Node. All sizes and durations must be positive.
type Config struct {
	// NodeID is the ID of this node in the topology.
	NodeID string
	// HasLease reports whether this node is the partition's primary in that epoch and holds a lease now.
	HasLease func(partition int, epoch uint64) bool
	// LeaseVersion, if set, returns the version of the topology that HasLease uses. It may be ahead of SetTopology.
	LeaseVersion func() uint64
	// MayCopy, if set, reports whether the local learner with that session may replicate. Until then it cannot
	// become in-sync. The driver calls CopyAllowed when the result becomes true.
	MayCopy func(partition int, session uint64) bool
	// MayJoin, if set, reports whether the replica on another node has the state that it keeps outside the engine.
	// Until then the local primary does not let it join the in-sync set. The node asks again in each Tick.
	MayJoin func(partition int, node string) bool
	// Volatile means that there is no log on disk. Entries count as stored immediately.
	Volatile bool
	// SegmentBytes is the capacity of one log segment. The limits of the replication queues are fractions
	// of it. It must be more than four times the size of the largest write: a new segment repeats
	// maxUnappliedBytes, the write that has crossed that limit, and the smaller entry that expires its old records.
	SegmentBytes int
	// RetainBytes is the memory for applied entries. They serve followers that catch up, prefix watches,
	// retries and the validation of reads. Older entries go to the catch-up log if a replica needs them.
	RetainBytes int
	// BusyCallers is the number of concurrent callers above which the node uses group commit. With 0, it never does.
	BusyCallers int
	// SlowThreshold is how much longer than the others a replica may take to store an entry; see package lag.
	SlowThreshold time.Duration
}

// maxUnappliedBytes limits the unapplied entries of the node, so that they always fit in a new segment.
func (c *Config) maxUnappliedBytes() int { return c.SegmentBytes / 2 }

// maxProposedBytes limits the unapplied entries of all partitions that the node is the primary of.
func (c *Config) maxProposedBytes() int { return c.SegmentBytes / 8 }

// maxUnorderedBytes is a node's share of each log; see SendLimit. The shares of all owners and the entries that a
// node has proposed itself cannot fill its log.
func (c *Config) maxUnorderedBytes(owners int) int { return c.maxUnappliedBytes() / (4 * owners) }

// maxPartitionBytes limits the unapplied entries of one partition on its primary.
func (c *Config) maxPartitionBytes() int { return c.SegmentBytes / 32 }

// MaxBatchBytes is the size at which a log batch or a storage batch is complete. It is also the most
// that a primary sends to a follower without an acknowledgement.
func (c *Config) MaxBatchBytes() int { return c.SegmentBytes / 16 }

// QuantumBytes is how much one partition adds to a batch or message in one round-robin pass.
// The upper limit keeps a packet within the size that a connection carries and that the smallest log accepts.
func (c *Config) QuantumBytes() int { return min(c.SegmentBytes/128, 1<<20) }

// Effects is the work that the driver must start. The driver owns the slices.
type Effects struct {
	// Lookups must be run. They may run concurrently with each other and with all other work.
	Lookups []Lookup
	// Checksums must be opened immediately. Compared are the comparisons that have their result.
	Checksums []*compare.Checksum
	Compared  []*compare.Comparison
	// Peers are the nodes for which AppendMessages has new messages.
	Peers []string
	// LogReady means that NextLogBatch may have work, and StorageReady that NextStorageBatch may have.
	LogReady, StorageReady bool
	// Flush asks the driver to make all storage batches durable that it has reported as written.
	Flush bool
	// CheckLag asks the driver to call Lag().Check after lag.CheckInterval.
	CheckLag bool
	// Patch replaces a damaged span, or is nil.
	Patch *repair.Patch
	// Verifications are spans that the driver must read from disk to find their damage.
	Verifications []kv.Span

	// Snapshots must be sent, and Installs must replace their spans. The spans of Drops must be deleted.
	Snapshots []*OutgoingSnapshot
	Installs  []*IncomingSnapshot
	Drops     []Drop
	// CatchUpTasks must be run. They may run concurrently with each other and with all other work.
	CatchUpTasks []catchup.Task

	// Requests should be committed by the cluster. The node repeats those that the driver drops.
	Requests []fsm.Command
	// Notices are for the log and the metrics.
	Notices []Notice

	// StateChanged means that one of these may have a new result: TopologyVersion, IsOpen, Drained, Divergence,
	// Repairs().Reports and Lag().Disk().Impairment.
	StateChanged bool
	// WakeAt is the time at which the driver must call Advance and TakeEffects even if it has no input, or 0.
	// It replaces the previous value.
	WakeAt time.Duration
}

// Node replicates all partitions on one node. It is not safe for concurrent use.
type Node struct {
	config   Config
	clock    *uptime.Clock
	listener Listener
	effects  Effects

	// topology is the last applied topology, or nil. nextTopology waits for a change of the layout.
	topology, nextTopology *topology.Topology
	layout                 format.Layout
	// partitions has an element for every partition of the layout. It is nil without a local replica.
	partitions []*Partition
	// awake has the local replicas that Tick visits.
	awake worklist.Set
	peers map[string]*peer
	// peerOrder has the keys of peers in a deterministic order.
	peerOrder []string
	// owners is the number of nodes that share the room in each log: countOwners, and at least 1.
	owners int

	wal     walState
	storage storageState
	// usage is the sum of Partition.usage over all local replicas; setUsage maintains it. The node limits unapplied,
	// because a rotation copies every unapplied entry into the new segment.
	usage usage
	// trimThreshold is the value of usage.retained at which the logs are trimmed next.
	trimThreshold int
	// starved are the followers that have dropped entries.
	starved worklist.Queue
	readers readers

	// Each component owns its state. components.go connects them to the node.
	lag        *lag.Monitor
	rounds     *rounds.Scheduler
	catchUpLog *catchup.Log
	copies     *catchup.Tracker
	repairs    *repair.Repairer
	comparer   *compare.Comparer
}

// New returns a node without replicas. The caller then calls SetListener and Recover. It advances the clock before each
// input.
func New(config Config, clock *uptime.Clock) *Node {
	n := &Node{config: config, clock: clock, peers: make(map[string]*peer), trimThreshold: config.RetainBytes}
	n.lag = n.newLagMonitor()
	n.rounds = n.newRounds()
	n.catchUpLog = n.newCatchUpLog()
	n.copies = catchup.NewTracker(n.catchUpLog)
	n.repairs = n.newRepairer()
	n.comparer = n.newComparer()
	return n
}

// SetListener sets the receiver of the node's events.
func (n *Node) SetListener(listener Listener) { n.listener = listener }

// Config returns the node's parameters. The caller must not modify them.
func (n *Node) Config() *Config { return &n.config }

// partition returns the local replica with the given index, or nil.
func (n *Node) partition(index int) *Partition {
	if index < 0 || index >= len(n.partitions) {
		return nil
	}
	return n.partitions[index]
}

// TakeEffects returns the work that the inputs since the last call have caused.
func (n *Node) TakeEffects() Effects {
	n.effects.WakeAt = n.rounds.Advance()
	n.applyLogWriteDelay()
	effects := n.effects
	n.effects = Effects{}
	return effects
}

// Lag returns the monitor of slow replicas and of the own disk. The driver calls its Check for Effects.CheckLag.
func (n *Node) Lag() *lag.Monitor { return n.lag }

// Rounds returns the state of group commit. The driver reports the CPU utilization to it.
func (n *Node) Rounds() *rounds.Scheduler { return n.rounds }

func (n *Node) request(c fsm.Command) { n.effects.Requests = append(n.effects.Requests, c) }

// Tick does the work that depends on time. Call it every uptime.TickInterval.
func (n *Node) Tick() {
	n.lag.Tick()
	n.readers.expire(n.clock.Now())
	n.visitPartitions()
	n.wal.tick()
	n.effects.LogReady = n.effects.LogReady || n.wal.areCommitsDue()
	n.repairs.Continue()
	for _, id := range n.peerOrder {
		n.peers[id].link.Tick()
	}
	n.measureCopies()
	n.lag.Disk().Tick()
	n.wakePeers()
}

// Stop ends all primary roles. The driver must not call SetTopology afterwards.
func (n *Node) Stop() {
	for _, p := range n.partitions {
		if p != nil && p.primary != nil {
			p.suspend()
		}
	}
}
