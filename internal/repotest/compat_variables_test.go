package repotest

import (
	"fmt"
	"go/ast"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

// variableBreaks returns the documented environment variables that this tree ignores.
func variableBreaks(t *testing.T, docs userDocs, old, current *tree) (breaks []breakage) {
	t.Helper()
	ofNode := nodeVariables(old.source)
	requireShown(t, len(ofNode), "variables of a node")
	for _, name := range ofNode {
		if !changesOptions(t, name) {
			breaks = append(breaks, broken(name, "OptionsFromEnv ignores this variable"))
		}
	}

	ofCLI := commandVariables(old.help)
	requireShown(t, len(ofCLI), "variables of the CLI")
	for _, name := range without(ofCLI, commandVariables(current.help)) {
		breaks = append(breaks, broken(name, "no flag of the CLI has this variable"))
	}

	// The docs also show variables of the user's own program, which our code has never had.
	had, has := stringLiterals(old.source), stringLiterals(current.source)
	for _, name := range without(submatches(`\b([A-Z][A-Z\d]*_[A-Z\d_]+)\b`, docs.text), slices.Concat(ofNode, ofCLI)) {
		if had[name] && !has[name] {
			breaks = append(breaks, broken(name, "the code does not read this variable"))
		}
	}
	return breaks
}

// nodeVariables returns the variables that the comment of OptionsFromEnv lists, including those that name a file.
func nodeVariables(source []sourceFile) (names []string) {
	for _, file := range source {
		for _, declaration := range file.Decls {
			function, ok := declaration.(*ast.FuncDecl)
			if !ok || file.pkg != modulePath || function.Name.Name != "OptionsFromEnv" {
				continue
			}
			for paragraph := range strings.SplitSeq(function.Doc.Text(), "\n\n") {
				names = append(names, submatches(`(?m)^\t([A-Z][A-Z\d_]+)  `, paragraph)...)
				if !strings.Contains(paragraph, " _FILE") {
					continue
				}
				for _, name := range submatches(`\b([A-Z][A-Z\d_]+)\b`, paragraph) {
					if slices.Contains(names, name) && !strings.HasSuffix(name, "_FILE") {
						names = append(names, name+"_FILE")
					}
				}
			}
		}
	}
	return sortedSet(names)
}

// changesOptions reports whether a variable has an effect on the options or the error of OptionsFromEnv.
func changesOptions(t *testing.T, name string) bool {
	t.Setenv(name, "?")
	set, errSet := clusterkit.OptionsFromEnv()
	t.Setenv(name, "")
	unset, errUnset := clusterkit.OptionsFromEnv()
	return !reflect.DeepEqual(set, unset) || fmt.Sprint(errSet) != fmt.Sprint(errUnset)
}

// commandVariables returns the variables of all flags, which the help shows as ($NAME).
func commandVariables(help map[string]string) []string {
	return submatches(`\(\$(\w+)\)`, strings.Join(slices.Collect(maps.Values(help)), "\n"))
}

func TestCompat_NoticesAnIgnoredVariable(t *testing.T) {
	for name, want := range map[string]bool{"ZONE": true, "WEIGHT": true, "ROLES_FILE": true, "ZONE_FILE": false} {
		if got := changesOptions(t, name); got != want {
			t.Errorf("changesOptions(%s) = %t, want %t", name, got, want)
		}
	}
}
