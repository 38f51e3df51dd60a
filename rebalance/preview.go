package rebalance

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/topology"
)

// previewRounds bounds a dry run: with the limits lifted the planner is done
// after a handful of rounds.
const previewRounds = 64

// Preview plays a scenario through until the planner has nothing left to do,
// with every hook succeeding at once and every limit lifted. Nothing but t and
// s matters, and neither is changed. Pure.
func Preview(t *topology.Topology, s topology.Scenario, settings topology.Settings) (topology.Preview, error) {
	out := topology.Preview{Before: t.Loads()}
	settings = t.Settings.Or(settings)
	settings.NodeCopies, settings.ClusterCopies = len(t.Partitions), 100
	d := &dryRun{t: t, index: t.Version, settings: settings, memory: Memory{}}
	for _, n := range t.Nodes {
		if n.State != topology.NodeActive {
			d.memory[downFact(n)] = 0
		}
	}
	if err := d.begin(s); err != nil {
		return out, err
	}
	for range previewRounds {
		before := d.t
		for _, m := range d.round() {
			if out.Moves = append(out.Moves, m); m.Role || m.To == "" {
				out.RoleMoves++
				continue
			}
			out.Copies++
		}
		if d.acknowledge(); d.t == before {
			out.After, out.Violations = d.t.Loads(), d.violations()
			return out, nil
		}
	}
	return out, errors.New("rebalance: the planner does not come to rest: " +
		"please report this with the output of GET /cluster")
}

// dryTime is the time of a dry run: whatever the planner waits for has come.
const dryTime = 365 * 24 * time.Hour

// dryRun is a topology that nobody else sees.
type dryRun struct {
	t        *topology.Topology
	index    uint64
	settings topology.Settings
	memory   Memory
	owners   owners
}

func (d *dryRun) apply(cmds ...topology.Command) []topology.Outcome {
	d.index++
	var out []topology.Outcome
	d.t, out = d.t.Apply(d.index, topology.Entry{Commands: cmds})
	return out
}

// begin makes the scenario come true.
func (d *dryRun) begin(s topology.Scenario) error {
	cmds := []topology.Command{
		topology.ResumeMoves{},
		topology.Configure{Settings: topology.Settings{ReplicationFactor: s.ReplicationFactor}},
	}
	for _, n := range s.Add {
		if d.t.Node(n.ID) != nil {
			return fmt.Errorf("add: there is a node %q already", n.ID)
		}
		n.UUID, n.Incarnation = "preview-"+n.ID, 1
		if len(d.t.Nodes) > 0 {
			n.Stores = d.t.Nodes[0].Stores // all that have begun are among them
		}
		if err := n.Validate(); err != nil {
			return fmt.Errorf("add: %w", err)
		}
		cmds = append(cmds, topology.RegisterNode{Node: n})
	}
	for _, id := range s.Remove {
		if d.t.Node(id) == nil {
			return fmt.Errorf("remove: there is no node %q", id)
		}
		cmds = append(cmds, topology.SetIntent{Node: id, Intent: topology.IntentDrain})
	}
	for _, id := range slices.Sorted(maps.Keys(s.Weights)) {
		if d.t.Node(id) == nil {
			return fmt.Errorf("weights: there is no node %q", id)
		}
		if w := s.Weights[id]; w < 1 || w > topology.MaxWeight {
			return fmt.Errorf("weights: %q: %d is out of range: use 1 to %d", id, w, topology.MaxWeight)
		}
		cmds = append(cmds, topology.SetWeight{Node: id, Weight: s.Weights[id]})
	}
	for _, o := range d.apply(cmds...) {
		if o.Kind.Err() != nil {
			return errors.New(o.Reason)
		}
	}
	return nil
}

// round plans once and applies the plan. What the planner would wait for is
// over; nobody dies.
func (d *dryRun) round() []topology.PlannedMove {
	out := Plan(d.input())
	var moves []topology.PlannedMove
	for _, c := range out.Commands {
		if m, ok := c.(topology.MoveStart); ok {
			moves = append(moves, topology.PlannedMove{
				Partition: topology.Name(m.Partition), From: m.From, To: m.To, Role: m.Role, Reason: m.Reason,
			})
		}
	}
	d.apply(out.Commands...)
	return moves
}

func (d *dryRun) input() Input {
	return Input{
		Topology: d.t, Now: dryTime, Memory: d.memory, Settings: d.settings,
		Applied: d.t.Version, AtOnce: true, Ideal: d.owners.ideal,
	}
}

// acknowledge has every hook succeed, and every node apply what that changes.
func (d *dryRun) acknowledge() {
	d.acknowledgeHooks()
	var cmds []topology.Command
	for i, p := range d.t.Partitions {
		if p.Move != nil && p.Move.Stage == topology.StageSettle {
			cmds = append(cmds, topology.MoveSettle{Partition: i, Session: p.Move.Session})
		}
	}
	d.apply(cmds...)
}

// acknowledgeHooks has every hook succeed that is called now.
func (d *dryRun) acknowledgeHooks() {
	var cmds []topology.Command
	for f, node := range replicasWith(d.t, factCopy) {
		cmds = append(cmds, topology.Ack{
			Partition: f.Partition, Node: node, Incarnation: f.Incarnation.Number, Session: f.Session,
			Step: topology.AckCopied,
		})
	}
	for i, p := range d.t.Partitions {
		if m := p.Move; m != nil && m.Stage == topology.StageRevoke {
			cmds = append(cmds, topology.Ack{
				Partition: i, Node: m.From, Incarnation: d.t.Node(m.From).Incarnation, Session: m.Session,
				Step: topology.AckRevoked,
			})
		}
	}
	d.apply(cmds...)
}

func (d *dryRun) violations() []string {
	in := d.input()
	out := conflicts(&in)
	for _, p := range d.t.Partitions {
		if p.Primary == "" {
			out = append(out, p.ID+" has no primary")
		}
	}
	return out
}

// Conflicts returns the rules that cannot be kept with the nodes as they are, in
// words: a zone or a node too small for its share, fewer nodes than replicas.
// Pure; for the largest clusters it takes a tenth of a second.
func Conflicts(t *topology.Topology) []string {
	if !t.Founded() {
		return nil
	}
	return conflicts(&Input{Topology: t})
}

func conflicts(in *Input) []string {
	b := newBoard(in)
	if len(b.nodes) == 0 {
		return []string{"no node may hold replicas"}
	}
	target := placement.Place(b.problem)
	out := make([]string, 0, len(target.Conflicts))
	for _, c := range target.Conflicts {
		out = append(out, c.String())
	}
	return out
}
