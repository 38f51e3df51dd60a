package main

import (
	"io"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/topology"
)

// incident has the problems that share a topology.Incident ID, or one problem that has none.
type incident struct {
	id                   int
	causes, consequences []topology.Problem
}

// groupProblems returns the incidents in the order of their most severe problems.
func groupProblems(problems []topology.Problem) (incidents []incident) {
	for _, p := range problems {
		i := slices.IndexFunc(incidents, func(in incident) bool { return in.id != 0 && in.id == p.Incident.ID })
		if i < 0 {
			i, incidents = len(incidents), append(incidents, incident{id: p.Incident.ID})
		}
		if p.Incident.Consequence {
			incidents[i].consequences = append(incidents[i].consequences, p)
		} else {
			incidents[i].causes = append(incidents[i].causes, p)
		}
	}
	return incidents
}

// printProblems prints the causes with their consequences under them. Every line starts with its own severity.
func printProblems(out io.Writer, problems []topology.Problem) {
	printOne := func(p topology.Problem) {
		text := p.String()
		if p.Incident.RepeatsAdvice {
			text = strings.TrimSuffix(text, ": "+p.Advice)
		}
		if p.Incident.Consequence {
			text = "  -> " + text
		}
		safePrintf(out, "%-11s %s\n", p.Severity, text)
	}
	printFirst(out, groupProblems(problems), func(in incident) {
		printFirst(out, in.causes, printOne)
		printFirst(out, in.consequences, printOne)
	})
}
