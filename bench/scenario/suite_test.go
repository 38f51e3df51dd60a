package scenario

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func TestSuite_PrintsTheFailoverBeforeAnyOtherStep(t *testing.T) {
	var printed []string
	env := &command.Env{Report: report.New("bench"), Logf: func(format string, args ...any) {
		printed = append(printed, fmt.Sprintf(format, args...))
	}}
	invoke := func(_ context.Context, step string) error {
		if strings.HasPrefix(step, "failover ") {
			env.Report.Add("table", report.Metric{Name: "outage, kill-leader", Unit: "ms"}, 20, 25, 40)
			env.Report.Add("table", report.Metric{Name: "not a headline"}, 1)
		}
		return nil
	}
	steps := suiteSteps(Peers{})
	must(t, runSuite(t.Context(), env, steps, invoke))
	const want = "result for table: outage, kill-leader: 25 (20–40) ms"
	if len(printed) != len(steps)+1 || printed[1] != want {
		t.Errorf("want one line for each step, and %q after the first, got:\n%s", want, strings.Join(printed, "\n"))
	}
}
