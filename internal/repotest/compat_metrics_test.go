package repotest

import (
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const metricPrefix = "clusterkit_"

// metricBreaks returns the documented metrics that the code does not declare. A scrape would miss those that appear
// only in a fault.
func metricBreaks(t *testing.T, docs userDocs, current *tree) (breaks []breakage) {
	t.Helper()
	shown := shownMetrics(docs.text)
	requireShown(t, len(shown), "metrics")
	for _, name := range without(shown, declaredMetrics(current.source)) {
		breaks = append(breaks, broken(name, "the code has no metric with this name, followed by its help text"))
	}
	return breaks
}

// shownMetrics returns the metrics in a text. It omits recording rules, prefixes, and the series of histograms.
func shownMetrics(text string) (names []string) {
	series := regexp.MustCompile(`_seconds_(bucket|count|sum)$`)
	for _, name := range submatches(`(?:^|[^\w:]|\\n)(`+metricPrefix+`\w*[a-z\d])\b`, text) {
		names = append(names, series.ReplaceAllString(name, "_seconds"))
	}
	return without(sortedSet(names), []string{"clusterkit_node"}) // The docs suggest this name for a label.
}

// declaredMetrics returns the names that the code can build. It finds each string that a help text follows, as in
// gauge("quorum", "1 if ..."), and puts it into each pattern such as "clusterkit_"+name+"_total".
func declaredMetrics(source []sourceFile) (names []string) {
	var stems []string
	patterns := [][2]string{{"", ""}}
	for _, file := range source {
		for node := range ast.Preorder(file.File) {
			switch node := node.(type) {
			case *ast.CallExpr:
				stems = append(stems, describedNames(node.Args)...)
			case *ast.CompositeLit:
				stems = append(stems, describedNames(node.Elts)...)
			case *ast.BinaryExpr:
				if prefix := leadingString(node); strings.HasPrefix(prefix, metricPrefix) {
					patterns = append(patterns, [2]string{prefix, stringValue(node.Y)})
				}
			}
		}
	}
	for _, pattern := range patterns {
		for _, stem := range stems {
			names = append(names, pattern[0]+stem+pattern[1])
		}
	}
	return names
}

var helpText = regexp.MustCompile(`^[A-Z\d]\S* `)

// describedNames returns the strings in a list of arguments, fields or map entries that a help text follows.
func describedNames(list []ast.Expr) (names []string) {
	var previous string
	visit := func(expr ast.Expr) {
		ident, isIdent := expr.(*ast.Ident)
		namesHelp := isIdent && strings.HasSuffix(strings.ToLower(ident.Name), "help")
		if namesHelp || helpText.MatchString(leadingString(expr)) {
			names = append(names, previous)
		}
		previous = stringValue(expr)
	}
	for _, expr := range list {
		if pair, ok := expr.(*ast.KeyValueExpr); ok {
			if stringValue(pair.Key) != "" {
				visit(pair.Key)
			}
			expr = pair.Value
		}
		visit(expr)
	}
	return names
}

// leadingString returns the string literal with which a concatenation starts, or "".
func leadingString(expr ast.Expr) string {
	if sum, ok := expr.(*ast.BinaryExpr); ok {
		return leadingString(sum.X)
	}
	return stringValue(expr)
}

func TestCompat_FindsLostMetrics(t *testing.T) {
	t.Parallel()
	shown := shownMetrics(`clusterkit_quorum, clusterkit_members{job="a"}, rate(clusterkit_wait_seconds_bucket[1m]),
		clusterkit_store_copies_total, job:clusterkit_losses:sum, the prefix clusterkit_cache_, clusterkit_old`)
	declared := declaredMetrics(sourceOf(t, `
		var counters = map[string]string{"copies": "Whole partitions."}
		var wait = Opts{Name: "clusterkit_wait_seconds", Help: "The wait."}
		func collect() {
			describe("clusterkit_"+name, "clusterkit_store_"+name+"_total")
			gauge("quorum", "1 if a quorum " + "exists.") // gauge("old", "A comment.")
			write(map[string]any{"members": 3, "old": "a word"}, "clusterkit_old")
		}`))
	want := []string{"clusterkit_members", "clusterkit_old"}
	if got := without(shown, declared); !slices.Equal(got, want) {
		t.Errorf("got the lost metrics %q, want %q", got, want)
	}
}
