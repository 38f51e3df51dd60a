package main

import "fmt"

// sentence is a text with measured figures, for a page that has no room for a table. Each figure has the same source as
// a cell in one of the tables, so the two cannot disagree.
type sentence struct {
	// text has a %s for each figure.
	text    string
	figures []line
}

// sentences has the sentences that a page can ask for, by name.
var sentences = map[string]sentence{
	"footprint-in-brief": {
		text: "A program that only looks up owners has %s MB and links %s other modules; " +
			"one with tables has %s MB and links %s.",
		figures: []line{
			{step: "footprint", system: "owners", metric: "binary", show: median},
			{step: "footprint", system: "owners", metric: "other modules", show: median},
			{step: "footprint", system: "table", metric: "binary", show: median},
			{step: "footprint", system: "table", metric: "other modules", show: median},
		},
	},
	"failover-method": {
		text:    "Each range covers three runs of `bench/report.sh failover` on %s. A ratio above 1 favors ClusterKit.",
		figures: []line{{step: "failover", show: machine}},
	},
	"ledger": {
		text: "The ledger of [examples/sqlite](../../examples/sqlite) takes %s deposits a second from 64 callers.",
		figures: []line{
			{step: "machine-ledger", system: "ledger", metric: "deposit, 64 callers: throughput", show: medianAndRange},
		},
	},
	"scale-in-brief": {
		text: "Among 100 nodes without data, a node learns the new primaries %s ms after the leader is killed, " +
			"and uses %s %% of a core when idle.",
		figures: []line{
			{step: "scale-100", system: "100 nodes", metric: "failover of the leader", show: median},
			{step: "scale-100", system: "100 nodes", metric: "idle CPU", show: median},
		},
	},
}

// render returns the sentence as one line. Unlike a table, it cannot omit a figure.
func (s sentence) render(measured results) (string, error) {
	var texts []any
	for _, figure := range s.figures {
		text := measured.figure(figure)
		if text == "" {
			return "", fmt.Errorf("the results lack %q of %s: run bench/report.sh %s",
				figure.metric, figure.system, figure.step)
		}
		texts = append(texts, text)
	}
	return fmt.Sprintf(s.text, texts...) + "\n", nil
}
