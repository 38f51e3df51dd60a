package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// A comparison is repeated if a replica has no checksum, because a failover, a split or another comparison may have
	// come between.
	compareAttempts = 3
	comparePause    = time.Second
	// compareTimeout limits one attempt, in which each replica catches up and reads its whole state.
	compareTimeout = 10 * time.Minute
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
		if !slices.ContainsFunc(t.DeclaringNodes(record.Name), t.Active) {
			uncompared = append(uncompared, record.Name)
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
	dir := filepath.Join(Dir("DataDir"), dirName(record), fmt.Sprint(partition))
	isUnchecked := func(f api.Finding) bool { return f.Kind == api.FindingUnchecked }
	for attempt := 1; ; attempt++ {
		t := m.host.Topology()
		attemptCtx, cancel := context.WithTimeout(ctx, compareTimeout)
		checksums, err := m.Checksums(attemptCtx, t, record, partition)
		cancel()
		findings, isSupported = judgeChecksums(checksums, t.Partitions[partition].Primary, dir)
		if len(checksums) == 0 {
			cause := cmp.Or(err, errNoRunningReplica)
			findings = []api.Finding{{Kind: api.FindingUnchecked, Detail: "cannot compare: " + cause.Error()}}
		}
		isFinal := attempt == compareAttempts || !slices.ContainsFunc(findings, isUnchecked)
		if isFinal || !wakeup.Sleep(ctx, comparePause) {
			return findings, isSupported
		}
	}
}

// judgeChecksums returns a finding for each node whose checksum is missing or wrong, sorted by node. It returns false
// if no node's machine has a Checksum method. dir is the directory of a replica.
//
// Suppose that three replicas have the sums 7, 7 and 9. The third is wrong, even if it is the primary. With 7, 8 and 9
// nothing shows which is right, so the primary's counts, because callers have seen its results.
func judgeChecksums(checksums map[string]Checksum, primary, dir string) (findings []api.Finding, isSupported bool) {
	nodes := slices.Sorted(maps.Keys(checksums))
	nodesBySum := make(map[uint64][]string)
	voters := 0
	for _, node := range nodes {
		checksum := checksums[node]
		isSupported = isSupported || !checksum.IsUnsupported
		if !checksum.IsUnsupported && checksum.Problem == "" {
			nodesBySum[checksum.Sum] = append(nodesBySum[checksum.Sum], node)
			voters++
		}
	}
	if !isSupported && len(nodes) > 0 {
		return nil, false
	}
	reference := referenceNodes(nodesBySum, voters, primary)
	for _, node := range nodes {
		finding := api.Finding{Kind: api.FindingUnchecked, Node: node}
		switch checksum := checksums[node]; {
		case checksum.IsUnsupported:
			finding.Detail = "its build has no Checksum method for the machine"
		case checksum.Problem != "":
			finding.Detail = "cannot compute its checksum: " + checksum.Problem
		case !slices.Contains(reference, node):
			finding.Kind = api.FindingDiverged
			finding.Detail = fmt.Sprintf("its state differs from that on %s after the same commands: make Apply and "+
				"Checksum deterministic; to replace this state, stop the node, delete %s, and start it",
				reference[0], dir)
		default:
			continue
		}
		findings = append(findings, finding)
	}
	return findings, true
}

// referenceNodes returns the nodes whose sum counts as right: a majority of the voters, or else those that agree with
// the primary, or else those that agree with the first voter.
func referenceNodes(nodesBySum map[uint64][]string, voters int, primary string) (reference []string) {
	for _, nodes := range nodesBySum {
		switch {
		case 2*len(nodes) > voters:
			return nodes
		case slices.Contains(reference, primary):
		case reference == nil || slices.Contains(nodes, primary) || nodes[0] < reference[0]:
			reference = nodes
		}
	}
	return reference
}
