package endpoints

import (
	"context"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// status adds the report of the tables to GET /status, and returns the warnings that follow from it.
func (s server) status(ctx context.Context, status *httpjson.TableStatus) []public.Problem {
	report, err := s.tables.TableReport(ctx)
	if err != nil {
		return []public.Problem{warning(public.ProblemNotReporting, "",
			fmt.Sprintf("the sizes and the progress of copies are unknown (%v)", err), "ask another node")}
	}
	status.Tables = report
	t, err := s.handler.BootstrappedTopology()
	if err != nil {
		return nil
	}
	return slices.Concat(slowStorage(t, report), missingReports(t, report), s.otherBuilds(report))
}

// slowStorage reports the nodes that refuse or delay writes, unless package health already does.
func slowStorage(t *topology.Topology, report tableapi.TableReport) (problems []public.Problem) {
	for _, n := range report.Nodes {
		switch record := t.Node(n.ID); {
		case record == nil || record.Impaired():
		case n.Full:
			problems = append(problems, warning(public.ProblemStorageFull, n.ID,
				n.ID+" is full, so it refuses writes that add data", "add space, or delete data"))
		case record.Suspension.IsUnfit():
		case n.Stalled:
			problems = append(problems, warning(public.ProblemSlow, n.ID,
				"writes on "+n.ID+" wait for the storage to flush or compact its files",
				"reduce the writes, or give it a faster disk"))
		}
	}
	return problems
}

// missingReports warns of active nodes whose figures are missing.
func missingReports(t *topology.Topology, report tableapi.TableReport) (problems []public.Problem) {
	for _, n := range report.Unreachable {
		if t.Active(n.ID) {
			problems = append(problems, warning(public.ProblemNotReporting, n.ID,
				"the figures of the tables do not include "+n.ID+" ("+n.Error+")", "if this lasts, see its log"))
		}
	}
	return problems
}

// otherBuilds warns of the other nodes that have an untested pebble. Health already has the warning of this one.
func (s server) otherBuilds(report tableapi.TableReport) (problems []public.Problem) {
	for _, n := range report.Nodes {
		if n.UntestedPebble != "" && n.ID != s.nodeID {
			problems = append(problems, PebbleWarning(n.ID, n.UntestedPebble, n.TestedPebble))
		}
	}
	return problems
}

// PebbleWarning describes a node whose program was built with another storage engine than the tested one. Its advice
// names a replace directive, because a require directive cannot lower the version that another module requires.
func PebbleWarning(nodeID, built, tested string) public.Problem {
	const module = "github.com/cockroachdb/pebble/v2"
	message := fmt.Sprintf("%s is built with pebble %s instead of the tested %s, which could lose data",
		nodeID, built, tested)
	advice := fmt.Sprintf("run go mod edit -replace %s=%[1]s@%s && go mod tidy, and deploy a new build", module, tested)
	return warning(public.ProblemUntestedPebble, nodeID, message, advice)
}

func warning(kind public.ProblemKind, node, message, advice string) public.Problem {
	return public.Problem{
		Kind: kind, Severity: public.SeverityWarning, Subject: public.Subject{Node: node},
		Message: message, Advice: advice,
	}
}
