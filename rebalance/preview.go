package rebalance

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

// maxPreviewRounds bounds a dry run. Without copy limits, the planner converges in a few rounds.
const maxPreviewRounds = 64

// Preview simulates the scenario s until the planner has nothing left to do, and returns the moves and
// the resulting loads. It assumes that every hook succeeds immediately, and ignores pauses and copy
// limits. It knows no loads, so it has no moves because of load. It returns an error if the scenario is invalid.
// Preview is pure and does not modify its arguments.
func Preview(t *topology.Topology, s topology.Scenario, settings topology.Settings) (topology.Preview, error) {
	out := topology.Preview{Before: t.Public().Loads()}
	run := &dryRun{topo: t, index: t.Version, settings: t.Settings.Or(settings), memory: Memory{}}
	for _, n := range t.Nodes {
		if n.State != topology.NodeActive {
			run.memory[downFact(n)] = 0 // The node has been down for all of dryRunTime.
		}
	}
	if err := run.applyScenario(s); err != nil {
		return out, err
	}
	for range maxPreviewRounds {
		before := run.topo
		for _, m := range run.planAndApply() {
			out.Moves = append(out.Moves, topology.PlannedMove{
				Partition: topology.PartitionID(m.Partition), From: m.From, To: m.To,
				RoleOnly: m.RoleOnly, Reason: m.Reason,
			})
			switch {
			case m.To != "" && !m.RoleOnly:
				out.Copies++
			case m.From == before.Partitions[m.Partition].Primary:
				out.RoleMoves++
			}
		}
		run.acknowledge()
		if run.topo == before {
			out.After = run.topo.Public().Loads()
			out.Violations = run.violations()
			return out, nil
		}
	}
	return out, errors.New("rebalance: the planner does not converge: " +
		"please report this with the output of GET /cluster")
}

// dryRunTime is Input.Now in a dry run. It is late enough that every delay has expired.
const dryRunTime = 365 * 24 * time.Hour

// dryRun applies plans to a private topology.
type dryRun struct {
	topo     *topology.Topology
	index    uint64 // the simulated Raft log index
	settings topology.Settings
	memory   Memory
	owners   ownerCache
}

func (d *dryRun) apply(cmds ...fsm.Command) []fsm.Outcome {
	d.index++
	var out []fsm.Outcome
	d.topo, out = fsm.Apply(d.topo, d.index, fsm.Entry{Commands: cmds})
	return out
}

// applyScenario validates s and applies its changes.
func (d *dryRun) applyScenario(s topology.Scenario) error {
	cmds := []fsm.Command{
		fsm.ResumeMoves{},
		fsm.Configure{Settings: topology.Settings{ReplicationFactor: s.ReplicationFactor}},
	}
	for _, n := range s.Add {
		if d.topo.Node(n.ID) != nil {
			return fmt.Errorf("add: node %q already exists", n.ID)
		}
		n.UUID, n.Incarnation = "preview-"+n.ID, 1
		n.MinClusterVersion, n.MaxClusterVersion = d.topo.ClusterVersion, d.topo.ClusterVersion
		n.HasTables = d.topo.TablesEnabled()
		// A dry run assumes that a new node runs the same program as the other owners.
		if i := slices.IndexFunc(d.topo.Nodes, (*topology.Node).CanTakeReplicas); i >= 0 {
			peer := d.topo.Nodes[i]
			n.Workloads, n.Storage, n.Hooks = peer.Workloads, peer.Storage, peer.Hooks
		}
		if err := n.Validate(); err != nil {
			return fmt.Errorf("add: %w", err)
		}
		cmds = append(cmds, fsm.RegisterNode{Node: n})
	}
	for _, id := range s.Remove {
		if d.topo.Node(id) == nil {
			return fmt.Errorf("remove: there is no node %q", id)
		}
		cmds = append(cmds, fsm.SetIntent{Node: id, Intent: topology.IntentDrain})
	}
	for _, id := range slices.Sorted(maps.Keys(s.Weights)) {
		if d.topo.Node(id) == nil {
			return fmt.Errorf("weights: there is no node %q", id)
		}
		if weight := s.Weights[id]; weight < 1 || weight > topology.MaxWeight {
			return fmt.Errorf("weights: %q: %d is out of range: use 1 to %d", id, weight, topology.MaxWeight)
		}
		cmds = append(cmds, fsm.SetWeight{Node: id, Weight: s.Weights[id]})
	}
	for _, o := range d.apply(cmds...) {
		if o.Kind.Err() != nil {
			return errors.New(o.Reason)
		}
	}
	return nil
}

// planAndApply runs the planner once, applies its commands and returns the moves that it started.
func (d *dryRun) planAndApply() []fsm.MoveStart {
	all := len(d.topo.Partitions)
	out := planWithin(d.input(), copyLimits{cluster: all, perNode: all, roleMoves: all})
	var moves []fsm.MoveStart
	for _, c := range out.Commands {
		if m, ok := c.(fsm.MoveStart); ok {
			moves = append(moves, m)
		}
	}
	d.apply(out.Commands...)
	return moves
}

func (d *dryRun) input() Input {
	return Input{
		Topology: d.topo, Now: dryRunTime, Memory: d.memory, Settings: d.settings,
		Applied: d.topo.Version, SkipDelays: true, Ideal: d.owners.get, Load: new(load.Estimate),
	}
}

// acknowledge simulates the success of all pending hooks, and completes the moves that wait for nodes to
// apply them.
func (d *dryRun) acknowledge() {
	d.acknowledgeHooks()
	var cmds []fsm.Command
	for i, p := range d.topo.Partitions {
		if p.Move != nil && p.Move.Stage == topology.StageSettle {
			cmds = append(cmds, fsm.MoveSettle{Partition: i, Session: p.Move.Session})
		}
	}
	d.apply(cmds...)
}

// acknowledgeHooks simulates the success of all pending copy and revoke hooks.
func (d *dryRun) acknowledgeHooks() {
	var cmds []fsm.Command
	for f, node := range replicasWithFact(d.topo, factCopy) {
		cmds = append(cmds, fsm.Ack{
			Partition: f.Partition, Node: node, Incarnation: f.Incarnation.Number, Session: f.Session,
			Step: fsm.AckCopied,
		})
	}
	for i, p := range d.topo.Partitions {
		if m := p.Move; m.IsHandingOver() {
			ack := fsm.Ack{
				Partition: i, Node: m.From, Incarnation: d.topo.Node(m.From).Incarnation, Session: m.Session,
			}
			if m.IsReleasing() {
				ack.Step = fsm.AckReleased
				cmds = append(cmds, ack)
			}
			ack.Step = fsm.AckRevoked
			cmds = append(cmds, ack)
		}
	}
	d.apply(cmds...)
}

// violations describes the unsatisfied placement rules and the partitions that have no primary.
func (d *dryRun) violations() []string {
	in := d.input()
	out := describeConflicts(&in)
	for _, p := range d.topo.Partitions {
		if p.Primary == "" {
			out = append(out, p.ID+" has no primary")
		}
	}
	return out
}

// Conflicts describes the placement rules that the current nodes cannot satisfy, such as having fewer
// nodes than replicas. It is pure, and takes about 0.1 s for the largest clusters.
func Conflicts(t *topology.Topology) []string {
	if !t.Bootstrapped() {
		return nil
	}
	return describeConflicts(&Input{Topology: t})
}

func describeConflicts(in *Input) []string {
	model := newPlacementModel(in)
	if len(model.nodes) == 0 {
		return []string{"no node may hold replicas: " + shortageAdvice(in.Topology)}
	}
	target := model.solve()
	out := make([]string, 0, len(target.Conflicts))
	for _, c := range target.Conflicts {
		text := c.String()
		if c.Kind == placement.TooFewNodes {
			text += ": " + shortageAdvice(in.Topology)
		}
		out = append(out, text)
	}
	return out
}

// shortageAdvice returns advice for a cluster that has fewer usable nodes than replicas.
// It suggests starting or uncordoning nodes only if some are down or cordoned, and names them.
func shortageAdvice(t *topology.Topology) string {
	if shortage := health.RoomShortage(t); shortage != "" {
		return shortage
	}
	var down, cordoned []string
	for _, n := range t.Nodes {
		if n.Intent == topology.IntentLeave || n.ForwardOnly {
			continue
		}
		if n.State != topology.NodeActive {
			down = append(down, n.ID)
		} else if !n.CanServe() {
			down = append(down, "the store of "+n.ID)
		}
		if n.Intent != topology.IntentNone {
			cordoned = append(cordoned, n.ID)
		}
	}
	var actions []string
	if len(down) > 0 {
		actions = append(actions, "start "+strings.Join(down, ", ")+" (down)")
	}
	if len(cordoned) > 0 {
		actions = append(actions, "uncordon "+strings.Join(cordoned, ", "))
	}
	if len(actions) == 0 {
		return "add nodes, or lower the replication factor"
	}
	return strings.Join(actions, " and ") + ", or add nodes"
}
