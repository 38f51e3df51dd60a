package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

const (
	// A comparison is repeated if a replica has no checksum, because a restart or a split may have come between.
	compareAttempts = 3
	comparePause    = time.Second
	// unreadableDifference is followed by the error.
	unreadableDifference = "its state cannot be read: "
)

var errNoRunningReplica = errors.New("no running replica has a complete copy")

// Compare compares the replicas of every machine in one partition, for "clusterkit verify". It also returns the names
// of the machines that offer no checksum. Any node may call it, once it has authorized the client of ctx.
func (m *Manager) Compare(ctx context.Context, partition int) (findings []api.Finding, uncompared []string) {
	t := m.host.Topology()
	for _, record := range t.Tables {
		if !record.Options.StateMachine {
			continue
		}
		found, isSupported := m.compareWithRetries(ctx, record, partition)
		if !isSupported {
			uncompared = append(uncompared, record.Name)
		}
		for _, finding := range found {
			finding.Partition, finding.Machine = partition, record.Name
			findings = append(findings, finding)
		}
	}
	return findings, uncompared
}

func (m *Manager) compareWithRetries(
	ctx context.Context, record *topology.Table, partition int,
) (findings []api.Finding, isSupported bool) {
	if t := m.host.Topology(); !slices.ContainsFunc(t.DeclaringNodes(record.Name), t.Active) {
		return nil, false
	}
	mayImprove := func(c Answer) bool {
		return c.Problem != "" && !c.isUnsupported() && !c.LacksRoom && !c.IsUnreadable
	}
	for attempt := 1; ; attempt++ {
		t := m.host.Topology()
		answers, err := m.Checksums(ctx, t, record, partition)
		findings, isSupported = listFindings(answers, t.Partitions[partition].ID, record.Name)
		if len(answers) == 0 {
			cause := cmp.Or(err, errNoRunningReplica)
			findings = []api.Finding{{Kind: api.FindingUnchecked, Detail: "cannot compare: " + cause.Error()}}
		}
		isComplete := len(answers) > 0 && !slices.ContainsFunc(slices.Collect(maps.Values(answers)), mayImprove)
		isFinal := isComplete || attempt == compareAttempts
		if isFinal || !wakeup.Sleep(ctx, comparePause) {
			return findings, isSupported
		}
	}
}

// Checksums compares the replicas of a partition once, and returns the answer of each node. Any node may call it. The
// error is that of ctx.
func (m *Manager) Checksums(
	ctx context.Context, t *topology.Topology, record *topology.Table, partition int,
) (map[string]Answer, error) {
	in := m.inspect(ctx, record, partition, comparableNodes(t, record, partition))
	defer in.close()
	in.compare()
	return in.answers, ctx.Err()
}

// comparableNodes returns the running nodes that have a complete copy of a partition.
func comparableNodes(t *topology.Topology, record *topology.Table, partition int) (nodes []string) {
	for _, r := range t.Partitions[partition].Replicas {
		differs := r.MachineStopped && t.Node(r.Node).HasMachineProblem(record.Name, topology.ProblemMachineDiffers)
		if t.Active(r.Node) && (r.State == topology.ReplicaInSync || r.State == topology.ReplicaLagging || differs) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// compare leaves the checksums in the answers, and gives each replica its verdict.
func (in *inspection) compare() {
	in.computeChecksums()
	answers := maps.Clone(in.answers)
	defer func() { in.answers = answers }()
	for node, step := range decideVerdicts(answers) {
		in.instruct(step, node)
		answer := answers[node]
		answer.IsReplaced = step.Source != "" && in.answers[node].Problem == ""
		answers[node] = answer
	}
}

// computeChecksums leaves a checksum after the same command, or a problem, in each answer.
func (in *inspection) computeChecksums() {
	in.instruct(instruction{Kind: requestCopy}, in.working()...)
	in.instruct(instruction{Kind: requestChecksum, Index: in.highestIndex()}, in.working()...)
	answers, voters := in.answers, in.working()
	for _, node := range voters {
		if a, b := answers[node], answers[voters[0]]; a.Partitions != b.Partitions || a.Version != b.Version {
			answers[node] = Answer{Problem: errLogMovedOn.Error(), IsBusy: true}
		}
	}
}

// decideVerdicts returns a requestVerdict for each node about which the checksums say anything.
func decideVerdicts(answers map[string]Answer) map[string]instruction {
	var all []verdict.Replica
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		if answers[node].Problem == "" {
			all = append(all, answers[node].of(node))
		}
	}
	steps := make(map[string]instruction)
	for node, answer := range answers {
		step, own := instruction{Kind: requestVerdict}, answer.of(node)
		var exists bool
		if step.Verdict, exists = verdict.Decide(own, all); answer.Problem != "" {
			step.Verdict, exists = verdict.OnUnreadable(own, all, unreadableDifference+answer.Problem)
			exists = exists && answer.IsUnreadable
		}
		// After a rollback, the difference is probably what the faulty build has left. The copy is pending again, so a
		// build that is still faulty gets no second one.
		isSpoiled := answer.IsUnreadable || (own.Standing == statedir.Pending && own.IsRollback)
		if isSpoiled && step.Verdict.Difference != "" && (own.Standing.Serves() || !answer.HasCopied) {
			step.Source = step.Verdict.Right
		}
		if exists {
			steps[node] = step
		}
	}
	return steps
}

// listFindings returns a finding for each node whose checksum is missing or wrong, or that is known to differ, sorted
// by node. It returns false if no node's machine has a Checksum method. name is that of the machine.
func listFindings(answers map[string]Answer, partitionID, name string) (findings []api.Finding, isSupported bool) {
	nodes, steps := slices.Sorted(maps.Keys(answers)), decideVerdicts(answers)
	if len(nodes) > 0 && !slices.ContainsFunc(nodes, func(node string) bool { return !answers[node].isUnsupported() }) {
		return nil, false
	}
	for _, node := range nodes {
		answer, finding := answers[node], api.Finding{Kind: api.FindingUnchecked, Node: node}
		hasNewerSum := func(other string) bool { return answers[other].ChecksumVersion > answer.ChecksumVersion }
		switch step, hasVerdict := steps[node]; {
		case answer.isUnsupported():
			finding.Detail = "its build has no Checksum method for the machine"
		case answer.IsUnreadable && hasVerdict:
			finding.Kind, finding.Repaired = api.FindingDamaged, answer.IsReplaced
			finding.Detail = step.Verdict.Difference
		case answer.Problem != "":
			finding.Detail = "skipped its checksum: " + answer.Problem
		case step.Verdict.Difference != "":
			finding.Kind = api.FindingDiverged
			finding.Detail = fmt.Sprintf(`%s: fix the cause, and run "clusterkit machine repair %s %s --from %s"`,
				step.Verdict.Difference, name, partitionID, cmp.Or(step.Verdict.Right, "NODE"))
		case answer.Checks.NeedsRepair != "" || (answer.Checks.Differs() && !hasVerdict):
			finding.Kind = api.FindingDiverged
			finding.Detail = `an earlier comparison has found a difference: follow the advice of "clusterkit status"`
		case slices.ContainsFunc(nodes, hasNewerSum):
			finding.Detail = "its build has an older version of Checksum: finish the rollout"
		default:
			continue
		}
		findings = append(findings, finding)
	}
	return findings, true
}
