package verdict

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// Findings returns a finding for each node whose checksum is missing or wrong, or that is known to differ, sorted
// by node. It returns false if no node's machine has a Checksum method. name is that of the machine.
func Findings(answers map[string]Answer, partitionID, name string) (findings []tableapi.Finding, isSupported bool) {
	nodes, verdicts := slices.Sorted(maps.Keys(answers)), Decide(answers)
	if len(nodes) > 0 && !slices.ContainsFunc(nodes, func(node string) bool { return !answers[node].IsUnsupported() }) {
		return nil, false
	}
	for _, node := range nodes {
		answer, finding := answers[node], tableapi.Finding{Kind: tableapi.FindingUnchecked, Node: node}
		hasNewerSum := func(other string) bool { return answers[other].ChecksumVersion > answer.ChecksumVersion }
		switch v, hasVerdict := verdicts[node]; {
		case answer.IsUnsupported():
			finding.Detail = "its build has no Checksum method for the machine"
		case answer.IsUnreadable && hasVerdict:
			finding.Kind, finding.Repaired = tableapi.FindingDamaged, answer.IsReplaced
			finding.Detail = v.Difference
		case answer.Problem != "":
			finding.Detail = "skipped its checksum: " + answer.Problem
		case v.Difference != "":
			finding.Kind = tableapi.FindingDiverged
			finding.Detail = fmt.Sprintf(`%s: fix the cause, and run "clusterkit machine repair %s %s --from %s"`,
				v.Difference, name, partitionID, cmp.Or(v.Right, "NODE"))
		case answer.NeedsRepair != "" || (answer.Differs() && !hasVerdict):
			finding.Kind = tableapi.FindingDiverged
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
