package rebalance

import (
	"time"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// joinQuiet is how long no further node must have joined before replicas move
	// to new nodes, so that five nodes cost one round of moves; joinMax bounds the
	// waiting for that.
	joinQuiet = 2 * time.Second
	joinMax   = 10 * time.Second
	// returnWithin is how long a partition whose in-sync replicas all stopped waits
	// for a newer copy, once one of them is back.
	returnWithin = 2 * time.Second
	// revokeTimeout bounds a primary's hook for giving its role up; the move is
	// aborted after it.
	revokeTimeout = 10 * time.Second
	// splitTimeout is the same while all partitions are being split: nobody writes meanwhile.
	splitTimeout = 150 * time.Millisecond
	// settleTimeout bounds the wait for every node to have applied a move.
	settleTimeout = 10 * time.Second
	// forgetAfter is how long a node that is down and holds nothing keeps its record.
	forgetAfter = 24 * time.Hour
)

// Input is all that a plan depends on.
type Input struct {
	Topology *topology.Topology
	// Members are what gossip sees.
	Members []topology.Member
	// Self is the leader's UUID: a leader never plans its own death.
	Self string
	// Now is the time on the leader's monotonic clock; only differences count.
	Now time.Duration
	// Memory says since when each fact has held; see Observe.
	Memory Memory
	// Leases is what the leader knows of the nodes' leases.
	Leases map[Incarnation]Lease
	// AtOnce skips the wait for further nodes to join.
	AtOnce bool
	// Applied is a version that every active node is known to have applied.
	Applied uint64
	// Settings are those in force. The zero value of a field means its default.
	Settings topology.Settings
	// Adopt are settings that this node's options make and the cluster's record
	// lacks: the first leader that has an opinion writes it down.
	Adopt topology.Settings
	// Ideal returns the ideal owner of each partition; nil means ring.Ideal.
	// It must be a function of its arguments: Loop remembers the last answer,
	// which takes most of a second to find for the largest clusters.
	Ideal func(partitions int, nodes []string) ([]string, error)

	limits limits // what Settings and Memory make of them
}

// What the planner is told of nodes.
type (
	Incarnation = topology.Incarnation
	Lease       = topology.Lease
)

// Output is what a plan asks for.
type Output struct {
	// Commands are to be committed as one entry; none means that nothing is
	// to be done now.
	Commands []topology.Command
	// Conflicts are the rules that no placement of replicas can keep.
	Conflicts []placement.Conflict
	// Unheard are nodes that gossip has given up and that renew their leases
	// all the same: only UDP is broken, and nothing is done.
	Unheard []*topology.Node
	// Unsettled is true while moves wait for Input.Applied to grow.
	Unsettled bool
	// Wait is the time until a deadline can change the plan; 0 when only an
	// event can.
	Wait time.Duration
}

// deadline notes that the plan may change after d more.
func (o *Output) deadline(d time.Duration) {
	if d > 0 && (o.Wait == 0 || d < o.Wait) {
		o.Wait = d
	}
}

// Memory is the time since which each current fact holds. It lives on the
// leader only and holds nothing that cannot be learned again: a new leader
// starts with an empty one, which delays healing and timeouts, and loses nothing.
type Memory map[fact]time.Duration

// factKind says what a fact is about.
type factKind uint8

const (
	// factDown: the incarnation is committed as down.
	factDown factKind = iota + 1
	// factNew: the node may hold replicas and holds none.
	factNew
	// factStage: a move is in a stage.
	factStage
	// factActive: the incarnation is committed as active; Session is the index
	// since when.
	factActive
	// factFlap: an active period, by its Session, has ended unannounced.
	factFlap
	// factFlapping: the node is marked as flapping.
	factFlapping
	// factRestart: a restart is announced and has not begun; Session is the
	// announced time.
	factRestart
	// factPause: moves are paused; Session is the pause's.
	factPause
	// factCopy: a replica copies; factError: it has given up; Session is the
	// replica's.
	factCopy
	factError
	// factFailing: a replica has been in error, and not in-sync since.
	factFailing
	// factLeading: this memory is kept; it begins with a leadership.
	factLeading
	// factQuick: as many copies to or from the node as Session says, or of everybody, have
	// ended within quickCopy, one after the other, and none has taken longer.
	factQuick
	// factUnreached: others cannot deliver to the incarnation.
	factUnreached
)

// fact is something that has a beginning. Two facts are the same when all
// fields are.
type fact struct {
	Kind        factKind
	Incarnation Incarnation
	Partition   int
	Session     uint64
	Stage       topology.MoveStage
}

func downFact(n *topology.Node) fact { return fact{Kind: factDown, Incarnation: n.Run()} }

func activeFact(n *topology.Node) fact {
	return fact{Kind: factActive, Incarnation: n.Run(), Session: n.StateIndex}
}

func stageFact(p *topology.Partition) fact {
	return fact{Kind: factStage, Partition: p.Index, Session: p.Move.Session, Stage: p.Move.Stage}
}

// Observe returns the memory after a look at the cluster: facts that still
// hold keep their time, new ones begin now, others are forgotten. Pure.
func Observe(m Memory, t *topology.Topology, now time.Duration) Memory {
	next := make(Memory, len(m))
	note := func(f fact) {
		since, ok := m[f]
		if !ok {
			since = now
		}
		next[f] = since
	}
	note(fact{Kind: factLeading})
	holds := make(map[string]bool, len(t.Nodes))
	for _, p := range t.Partitions {
		for _, r := range p.Replicas {
			holds[r.Node] = true
			f, ok := copyFact(t, p, r)
			if !ok {
				continue
			}
			note(f)
			if _, known := m[failing(f)]; known || f.Kind == factError {
				note(failing(f))
			}
		}
		if p.Move != nil {
			note(stageFact(p))
		}
	}
	if t.Pause != nil {
		note(fact{Kind: factPause, Session: t.Pause.Session})
	}
	quick := quickCopies(m, next, t, now)
	noteQuick := func(who Incarnation) {
		if n := quick[who]; n > 0 {
			note(fact{Kind: factQuick, Incarnation: who, Session: min(n, mostQuick)})
		}
	}
	noteQuick(everybody)
	for _, n := range t.Nodes {
		who := n.Run()
		if n.Flapping {
			note(fact{Kind: factFlapping, Incarnation: Incarnation{UUID: n.UUID}})
		}
		if n.State == topology.NodeDown {
			note(downFact(n))
			continue
		}
		note(activeFact(n))
		noteQuick(who)
		if n.Unreached {
			note(fact{Kind: factUnreached, Incarnation: who})
		}
		if n.Restart > 0 {
			note(restartFact(n))
		}
		if !holds[n.ID] && n.Eligible() {
			note(fact{Kind: factNew, Incarnation: who})
		}
	}
	noteFlaps(m, next, t, now)
	return next
}

// age returns how long a fact has held; 0 when it does not.
func (in *Input) age(f fact) time.Duration {
	if since, ok := in.Memory[f]; ok {
		return in.Now - since
	}
	return 0
}

// due reports whether a fact has held for long enough, and otherwise has the plan made
// again when it has.
func (in *Input) due(f fact, after time.Duration, out *Output) bool {
	left := after - in.age(f)
	out.deadline(left)
	return left <= 0
}

func indexMembers(members []topology.Member) map[string]topology.Member {
	known := make(map[string]topology.Member, len(members))
	for _, m := range members {
		known[m.UUID] = m
	}
	return known
}
