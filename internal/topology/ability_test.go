package topology

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// nodeStates puts a healthy node into each state of the table in ability.go. The states of a group exclude each other.
var nodeStates = []map[string]func(*Node){
	{"down": func(n *Node) { n.State = NodeDown }},
	{"stopping": func(n *Node) { n.RestartTTL = time.Minute }},
	{"has problems": func(n *Node) { n.Problems = []ServiceProblem{{Kind: ProblemReplicationFailing}} }},
	{"excluded": func(n *Node) { n.ExcludedUntil = 1 }},
	{"NonVoter": func(n *Node) { n.NonVoter = true }},
	{"ForwardOnly": func(n *Node) { n.ForwardOnly = true }},
	{
		"cordoned":      func(n *Node) { n.Intent = IntentCordon },
		"told to drain": func(n *Node) { n.Intent = IntentDrain },
		"told to leave": func(n *Node) { n.Intent = IntentLeave },
	},
	{
		"doubted":    func(n *Node) { n.Suspension = Suspension{Phase: PhaseFailing, Reason: SuspendedFlapping} },
		"unfit":      func(n *Node) { n.Suspension = Suspension{Phase: PhaseFailing, Reason: SuspendedIsolated} },
		"disk slow":  impair(ImpairmentDiskSlow),
		"disk stuck": impair(ImpairmentDiskStuck),
		"apply slow": impair(ImpairmentApplySlow),
		"disk full":  impair(ImpairmentDiskFull),
		"store down": impair(ImpairmentStoreDown),
	},
}

func impair(i Impairment) func(*Node) {
	return func(n *Node) { n.Impairment, n.Suspension = i, SuspensionFor(i) }
}

// readAbilityTable returns the methods in ability.go, and the answers that its table gives for each state.
func readAbilityTable(t *testing.T) (methods []string, rows map[string][]string) {
	source, err := os.ReadFile("ability.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile(`(?m)^func \(n \*Node\) (\w+)`).FindAllSubmatch(source, -1) {
		methods = append(methods, string(match[1]))
	}
	rows = make(map[string][]string)
	for _, match := range regexp.MustCompile(`(?m)^//\t(.+?) {2}(.+)`).FindAllSubmatch(source, -1) {
		rows[string(match[1])] = strings.Fields(string(match[2]))
	}
	if len(methods) == 0 || !slices.Equal(rows["State"], methods) {
		t.Fatalf("the table has the columns %q, want %q", rows["State"], methods)
	}
	delete(rows, "State")
	return methods, rows
}

func TestNode_AnswersAsTheTableSaysInEveryCombinationOfStates(t *testing.T) {
	t.Parallel()
	methods, rows := readAbilityTable(t)
	type combination struct {
		node   Node
		states []string
	}
	combinations, stateCount := []combination{{Node{State: NodeActive}, []string{"healthy"}}}, 1
	for _, group := range nodeStates {
		stateCount += len(group)
		for _, base := range slices.Clone(combinations) {
			for state, enter := range group {
				next := combination{base.node, append(slices.Clone(base.states), state)}
				enter(&next.node)
				combinations = append(combinations, next)
			}
		}
	}
	if len(rows) != stateCount {
		t.Fatalf("the table has %d states, want %d", len(rows), stateCount)
	}
	for _, c := range combinations {
		for column, method := range methods {
			want := rows["healthy"][column]
			for _, state := range c.states {
				if answer := rows[state][column]; answer != rows["healthy"][column] {
					want = answer
				}
			}
			if got := reflect.ValueOf(&c.node).MethodByName(method).Call(nil)[0].Bool(); got != (want == "yes") {
				t.Fatalf("%q: %s is %t, but the table says %q", c.states, method, got, want)
			}
		}
	}
}
