package health

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

func failingJob(node, err string, partitions int) public.Problem {
	return Describe(topology.ServiceProblem{
		Kind: public.ProblemJobFailing, Node: node, Workload: topology.Workload{Kind: topology.WorkloadJob, Name: "j"},
		Failures: uint64(partitions), Partition: partitions, Partitions: partitions, Error: err,
	})
}

func stoppedMachine(node, name string, partition int, command uint64) public.Problem {
	return Describe(topology.ServiceProblem{
		Kind: public.ProblemMachineStopped, Node: node, Machine: name, Partition: partition, Partitions: 1,
		Command: command,
	})
}

func disconnected(node, peer string) public.Problem {
	return Describe(topology.ServiceProblem{Kind: public.ProblemDisconnected, Node: node, Peer: peer})
}

func TestLines_JoinOnlyWhatSaysTheSame(t *testing.T) {
	t.Parallel()
	critical := failingJob("b", "", 1)
	critical.Severity = public.SeverityCritical
	var many []public.Problem
	for i := range maxNamedNodes + 2 {
		many = append(many, failingJob(fmt.Sprint(i+1), "", 1))
	}
	for name, tc := range map[string]struct {
		problems []public.Problem
		want     []string // the end of each message
	}{
		"other partitions and counts": {
			[]public.Problem{failingJob("z", "bug", 2), failingJob("b", "bug", 1), failingJob("c", "bug", 7)},
			[]string{"2 times on z, in partition-2 and 1 more (last error: bug); likewise for b, c"},
		},
		"another error": {
			[]public.Problem{failingJob("z", "500", 1), failingJob("b", "403", 1), failingJob("c", "500", 1)},
			[]string{"(last error: 500); likewise for b (last error: 403), c"},
		},
		"the same other error twice": {
			[]public.Problem{failingJob("z", "500", 1), failingJob("b", "403", 1), failingJob("c", "403", 1)},
			[]string{"likewise for b (last error: 403), c (as b)"},
		},
		"another command to skip": {
			[]public.Problem{
				stoppedMachine("z", "m", 1, 7), stoppedMachine("b", "m", 1, 7), stoppedMachine("c", "m", 2, 9),
			},
			[]string{"on z, in partition-1, at command 7; likewise for b, c (partition-2, command 9)"},
		},
		"other advice": {
			[]public.Problem{stoppedMachine("z", "m", 1, 7), stoppedMachine("b", "m", 1, 0)},
			[]string{"at command 7", "on b, in partition-1"},
		},
		"another name": {
			[]public.Problem{stoppedMachine("z", "m", 1, 7), stoppedMachine("b", "n", 1, 7)},
			[]string{"at command 7", "at command 7"},
		},
		"another severity": {[]public.Problem{critical, failingJob("z", "", 1)}, []string{"-1", "-1"}},
		"another peer": {
			[]public.Problem{disconnected("n-1", "n-10"), disconnected("n-2", "n-20"), disconnected("n-3", "n-10")},
			[]string{"to n-10, so those calls fail; likewise for n-3", "to n-20, so those calls fail"},
		},
		"no node": {
			[]public.Problem{{Message: "partition-1 waits"}, {Message: "partition-2 waits"}},
			[]string{"partition-1 waits", "partition-2 waits"},
		},
		"many nodes": {many, []string{"14, 15 and 2 more"}},
	} {
		before := slices.Clone(tc.problems)
		lines := Lines(tc.problems)
		hasEnd := func(line public.Problem, end string) bool { return strings.HasSuffix(line.Message, end) }
		if !slices.EqualFunc(lines, tc.want, hasEnd) {
			t.Errorf("%s: got %q, want messages that end in %q", name, lines, tc.want)
		}
		if !reflect.DeepEqual(tc.problems, before) {
			t.Errorf("%s: Lines has modified its argument", name)
		}
	}
}

// Each node has an incident of its own, and the first has no consequence yet.
func TestLines_KeepConsequencesUnderTheirCauses(t *testing.T) {
	t.Parallel()
	in := func(id int, isConsequence bool, p public.Problem) public.Problem {
		p.Incident = public.Incident{ID: id, Consequence: isConsequence}
		return p
	}
	suspended := func(node string) public.Problem {
		return degradedNode(public.ProblemSuspended, node, "is suspended", "fix it")
	}
	var got []string
	for _, line := range Lines([]public.Problem{
		in(1, true, suspended("b")), in(2, true, suspended("c")), in(3, true, suspended("d")), suspended("e"),
		failingJob("z", "", 1), in(1, false, failingJob("b", "", 1)), in(2, false, failingJob("c", "", 1)),
		in(3, false, disconnected("d", "z")),
	}) {
		got = append(got, fmt.Sprint(line.Incident.ID, line.Incident.Consequence, " ", line.Message))
	}
	want := []string{
		"1 true b is suspended; likewise for c",
		"3 true d is suspended",
		"0 false e is suspended",
		`1 false job "j" has failed 1 times on z, in partition-1; likewise for b, c`,
		"3 false d cannot connect to z, so those calls fail",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
