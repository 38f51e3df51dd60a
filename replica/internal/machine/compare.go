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
)

const (
	// A comparison is repeated if a replica has no checksum, because a restart or a split may have come between.
	compareAttempts = 3
	comparePause    = time.Second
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
		return c.Problem != "" && !c.IsUnsupported && !c.LacksRoom && !c.IsUnreadable
	}
	for attempt := 1; ; attempt++ {
		t := m.host.Topology()
		answers, err := m.Checksums(ctx, t, record, partition)
		findings, isSupported = judgeChecksums(answers, t.Partitions[partition], record.Name)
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
	in := m.inspect(ctx, record, partition, comparableNodes(t, partition))
	defer in.close()
	in.compare(t.Partitions[partition].Primary)
	return in.answers, ctx.Err()
}

// comparableNodes returns the running nodes that have a complete copy of a partition.
func comparableNodes(t *topology.Topology, partition int) (nodes []string) {
	for _, r := range t.Partitions[partition].Replicas {
		if t.Active(r.Node) && (r.State == topology.ReplicaInSync || r.State == topology.ReplicaLagging) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// compare leaves the checksums in the answers, and gives each replica its verdict.
func (in *inspection) compare(primary string) {
	in.computeChecksums()
	answers := maps.Clone(in.answers)
	defer func() { in.answers = answers }()
	for node, verdict := range decideVerdicts(answers, primary) {
		in.instruct(verdict, node)
		answer := answers[node]
		answer.IsReplaced = verdict.Source != "" && in.answers[node].Problem == ""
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
			answers[node] = Answer{Problem: errLogMovedOn.Error()}
		}
	}
}

// decideVerdicts returns a requestVerdict for each node about which the checksums say anything.
func decideVerdicts(answers map[string]Answer, primary string) map[string]instruction {
	reference, voters := referenceNodes(answers, primary)
	trusted := slices.IndexFunc(reference, func(node string) bool { return !answers[node].Differs })
	verdicts := make(map[string]instruction)
	for node, answer := range answers {
		verdict := instruction{Kind: requestVerdict}
		switch {
		case answer.IsUnreadable && voters > 0:
			verdict.Difference = unreadableDifference + answer.Problem
			if trusted >= 0 {
				verdict.Source = reference[trusted]
			}
		case answer.Problem != "" || voters < 2:
			continue
		case !slices.Contains(reference, node):
			verdict.Difference = "its checksum is not that of " + reference[0] + " after the same commands"
		}
		verdicts[node] = verdict
	}
	return verdicts
}

// judgeChecksums returns a finding for each node whose checksum is missing or wrong, or that is known to differ, sorted
// by node. It returns false if no node's machine has a Checksum method. name is that of the machine.
func judgeChecksums(
	answers map[string]Answer, p *topology.Partition, name string,
) (findings []api.Finding, isSupported bool) {
	nodes := slices.Sorted(maps.Keys(answers))
	if len(nodes) > 0 && !slices.ContainsFunc(nodes, func(node string) bool { return !answers[node].IsUnsupported }) {
		return nil, false
	}
	reference, voters := referenceNodes(answers, p.Primary)
	for _, node := range nodes {
		finding := api.Finding{Kind: api.FindingUnchecked, Node: node}
		switch answer := answers[node]; {
		case answer.IsUnsupported:
			finding.Detail = "its build has no Checksum method for the machine"
		case answer.IsUnreadable && voters > 0:
			finding.Kind, finding.Repaired = api.FindingDamaged, answer.IsReplaced
			finding.Detail = unreadableDifference + answer.Problem
		case answer.Problem != "":
			finding.Detail = "skipped its checksum: " + answer.Problem
		case !slices.Contains(reference, node):
			finding.Kind = api.FindingDiverged
			finding.Detail = fmt.Sprintf("its state differs from that on %[1]s after the same commands: fix the "+
				`cause; if %[1]s is right, run "clusterkit machine repair %[2]s %[3]s --from %[1]s"`,
				reference[0], name, p.ID)
		case answer.Differs:
			finding.Kind = api.FindingDiverged
			finding.Detail = `an earlier comparison has found a difference: follow the advice of "clusterkit status"`
		default:
			continue
		}
		findings = append(findings, finding)
	}
	return findings, true
}

// referenceNodes returns the sorted nodes whose sum counts as right, and the number of nodes that have a sum.
//
// Suppose that three replicas have the sums 7, 7 and 9. The third is wrong, even if it is the primary. With 7, 8 and 9
// nothing shows which is right, so the primary's counts, because callers have seen its results. Without that, the first
// node's does.
func referenceNodes(answers map[string]Answer, primary string) (reference []string, voters int) {
	nodesBySum := make(map[uint64][]string)
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		if answer := answers[node]; !answer.IsUnsupported && answer.Problem == "" {
			nodesBySum[answer.Sum] = append(nodesBySum[answer.Sum], node)
			voters++
		}
	}
	for _, nodes := range nodesBySum {
		switch {
		case 2*len(nodes) > voters:
			return nodes, voters
		case slices.Contains(reference, primary):
		case reference == nil || slices.Contains(nodes, primary) || nodes[0] < reference[0]:
			reference = nodes
		}
	}
	return reference, voters
}
