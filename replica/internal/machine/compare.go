package machine

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

const (
	// A comparison is repeated if a replica has no checksum, because a restart or a split may have come between.
	compareAttempts = 3
	comparePause    = time.Second
)

var errNoRunningReplica = errors.New("no running replica has a complete copy")

// Compare compares the replicas of every machine in one partition, for "clusterkit verify". It also returns the names
// of the machines that offer no checksum. Any node may call it, once it has authorized the client of ctx.
func (m *Manager) Compare(ctx context.Context, partition int) (findings []tableapi.Finding, uncompared []string) {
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
) (findings []tableapi.Finding, isSupported bool) {
	if t := m.host.Topology(); !slices.ContainsFunc(t.DeclaringNodes(record.Name), t.Active) {
		return nil, false
	}
	mayImprove := func(c verdict.Answer) bool {
		return c.Problem != "" && !c.IsUnsupported() && !c.LacksRoom && !c.IsUnreadable
	}
	for attempt := 1; ; attempt++ {
		t := m.host.Topology()
		answers, err := m.Checksums(ctx, t, record, partition)
		findings, isSupported = verdict.Findings(answers, t.Partitions[partition].ID, record.Name)
		if len(answers) == 0 {
			cause := cmp.Or(err, errNoRunningReplica)
			findings = []tableapi.Finding{{Kind: tableapi.FindingUnchecked, Detail: "cannot compare: " + cause.Error()}}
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
) (map[string]verdict.Answer, error) {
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
	for node, v := range verdict.Decide(answers) {
		in.instruct(instruction{Kind: requestVerdict, Verdict: v}, node)
		answer := answers[node]
		answer.IsReplaced = v.NeedsCopy && in.answers[node].Problem == ""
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
			answers[node] = verdict.Answer{Problem: errLogMovedOn.Error(), IsBusy: true}
		}
	}
}
