package scenario

import (
	"os"
	"regexp"
	"slices"
	"testing"
)

// A benchmark without a step breaks unnoticed, and its targets mean nothing. The other groups check guarantees or
// demonstrate the library, and suite only runs other subcommands.
func TestReport_HasAStepForEveryBenchmark(t *testing.T) {
	script, err := os.ReadFile("../report.sh")
	if err != nil {
		t.Fatal(err)
	}
	for _, group := range All(Peers{}) {
		if slices.Contains([]string{"Demonstrations", "Tests of the guarantees"}, group.Title) {
			continue
		}
		for _, c := range group.Commands {
			step := regexp.MustCompile(`(?m)^(runs=\d+ )?step .* (bin/bench|\$peers) ` + c.Name + `( |$)`)
			if c.Name != "suite" && !step.Match(script) {
				t.Errorf("report.sh does not run %s: add a step and publish its result, or delete it", c.Name)
			}
		}
	}
}
