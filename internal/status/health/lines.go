package health

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"

	public "github.com/skshohagmiah/clusterkit/topology"
)

// maxNamedNodes limits the nodes that a line names, to keep it readable.
const maxNamedNodes = 15

// Lines returns the problems as a person should read them. It does not modify its argument.
//
// Suppose that a faulty build makes a job fail on seven nodes. That gives seven problems, which say the same about each
// node. Lines keeps the first, and adds "likewise for" and the other nodes to its message. Problems that say something
// else, or need other advice, keep their own lines.
//
// The message of such a line includes the errors, so first remove those that the reader may not see.
func Lines(problems []public.Problem) []public.Problem {
	problems = slices.Clone(problems)
	joinIncidents(problems)
	lines := []public.Problem{}
	for _, group := range groupAlike(problems) {
		lines = append(lines, lineOf(group))
	}
	markRepeatedAdvice(lines)
	return lines
}

// joinIncidents makes one incident of those whose causes share a line, so that all consequences stay under it.
func joinIncidents(problems []public.Problem) {
	for _, group := range groupAlike(problems) {
		if group[0].Incident.Consequence {
			continue
		}
		joined, id := make(map[int]bool), 0
		for _, cause := range group {
			joined[cause.Incident.ID], id = true, cmp.Or(id, cause.Incident.ID)
		}
		group[0].Incident.ID = id
		for i := range problems {
			if incident := &problems[i].Incident; len(group) > 1 && incident.ID != 0 && joined[incident.ID] {
				incident.ID = id
			}
		}
	}
}

// groupAlike returns the problems of each line, in their order. A consequence shares a line only within its incident.
func groupAlike(problems []public.Problem) (groups [][]*public.Problem) {
	type likeness struct {
		kind                  public.ProblemKind
		severity              public.Severity
		name, message, advice string
		consequenceOf         int
	}
	indexes := make(map[likeness]int)
	for i := range problems {
		p := &problems[i]
		key := likeness{p.Kind, p.Severity, p.Subject.Name, gist(p, p.Message), gist(p, p.Advice), 0}
		if p.Incident.Consequence {
			key.consequenceOf = p.Incident.ID
		}
		index, exists := indexes[key]
		if !exists || p.Subject.Node == "" {
			index, groups = len(groups), append(groups, nil)
			indexes[key] = index
		}
		groups[index] = append(groups[index], p)
	}
	return groups
}

var (
	// details matches what one fault makes differ between nodes: the partitions, the command and the count of failures.
	details = regexp.MustCompile(`partition-\d+(, partition-\d+)*( and \d+ more| \d+)?|command \d+|\d+ times`)
	word    = regexp.MustCompile(`[^\s,:;()]+`)
	// skipArguments matches what an operator needs from each node to skip its command.
	skipArguments = regexp.MustCompile(`machine skip \S+ (\S+) (\d+)`)
)

// gist returns a text of p without its node and the details.
func gist(p *public.Problem, text string) string {
	return word.ReplaceAllStringFunc(details.ReplaceAllString(text, "*"), func(w string) string {
		if w == p.Subject.Node {
			return "*"
		}
		return w
	})
}

// lineOf returns the first problem of a group, with the other nodes in its message.
func lineOf(group []*public.Problem) public.Problem {
	line := *group[0]
	line.Subject.Partitions = nil // They may be thousands, and the message says enough.
	if len(group) == 1 {
		return line
	}
	var others []string
	firstWith := make(map[string]string) // the first node with each difference
	for _, p := range group[1:] {
		difference := describeDifference(p, &line)
		if first, isRepeated := firstWith[difference]; isRepeated {
			difference = " (as " + first + ")"
		} else if difference != "" {
			firstWith[difference] = p.Subject.Node
		}
		others = append(others, p.Subject.Node+difference)
	}
	line.Message += describeError(&line) + "; likewise for " + nameFirst(others, maxNamedNodes-1)
	line.Error = ""
	return line
}

// describeDifference returns the command to skip and the error of p, unless they are those of first.
func describeDifference(p, first *public.Problem) (text string) {
	skip := skipArguments.FindStringSubmatch(p.Advice)
	if skip != nil && skip[0] != skipArguments.FindString(first.Advice) {
		text = fmt.Sprintf(" (%s, command %s)", skip[1], skip[2])
	}
	if gist(p, p.Error) != gist(first, first.Error) {
		text += describeError(p)
	}
	return text
}

func describeError(p *public.Problem) string {
	if p.Error == "" {
		return ""
	}
	return " (last error: " + p.Error + ")"
}
