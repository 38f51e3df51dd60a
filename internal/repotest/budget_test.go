package repotest

import (
	"go/scanner"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// coreProgramPath names a program that imports only the root package. "bench footprint" measures the same one.
const coreProgramPath = "bench/footprint/owners/main.go"

// The core is what that program links, so every user compiles and ships it. These two constants are its budget.
// A commit that changes either must say why the code cannot live in an optional package, such as replica.
const (
	// coreLineBudget limits our lines of code in the core. Comments and blank lines are free; see countCodeLines.
	coreLineBudget = 47_847
	// coreListPath names the file that lists the other modules and our packages in the core, one on each line.
	coreListPath = "internal/repotest/testdata/core.txt"
)

func TestCore_StaysWithinItsBudget(t *testing.T) {
	t.Parallel()
	core := measureProgram(t, readText(t, coreProgramPath))
	t.Logf("the core has %d lines of our code, and a budget of %d", core.lines, coreLineBudget)
	if core.lines > coreLineBudget {
		t.Errorf("the core exceeds its budget by %d lines: move code to an optional package, "+
			"or raise coreLineBudget and give the reason in the commit", core.lines-coreLineBudget)
	}
	listed := strings.Split(strings.TrimSpace(readText(t, coreListPath)), "\n")
	for _, part := range without(core.parts, listed) {
		t.Errorf("the core now links %q: avoid that import, or add the line to %s and give the reason in the commit",
			part, coreListPath)
	}
	for _, part := range without(listed, core.parts) {
		t.Errorf("the core no longer links %q: remove the line from %s", part, coreListPath)
	}
}

func TestCore_MeasurementFollowsImports(t *testing.T) {
	t.Parallel()
	core := measureProgram(t, readText(t, coreProgramPath))
	withCache := measureProgram(t, `package main; import _ "`+modulePath+`/cache"`)
	added := without(withCache.parts, core.parts)
	for _, want := range []string{"package ./internal/codec", "module github.com/maypok86/otter/v2"} {
		if !slices.Contains(added, want) {
			t.Errorf("a cache adds %q, want also %q", added, want)
		}
	}
	if withCache.lines <= core.lines {
		t.Errorf("a program has %d lines with a cache and %d without, want more with it", withCache.lines, core.lines)
	}
}

func TestCore_BudgetCountsOnlyCode(t *testing.T) {
	t.Parallel()
	for source, want := range map[string]int{
		"package p\n\nvar a int\n":                   2,
		"// A comment.\npackage p // Another.\n":     1,
		"/* Two\nlines. */\npackage p\n":             1,
		"package p\nvar a /* Two\nlines. */ int\n":   3,
		"package p\nvar s = `\n// no comment\n\n`\n": 5,
	} {
		if got := countCodeLines(source); got != want {
			t.Errorf("%q has %d lines of code, want %d", source, got, want)
		}
	}
}

// countCodeLines returns the number of lines that have a token other than a comment.
func countCodeLines(source string) int {
	file := token.NewFileSet().AddFile("", -1, len(source))
	var tokens scanner.Scanner
	tokens.Init(file, []byte(source), nil, 0)
	lines := make(map[int]bool)
	for {
		position, kind, text := tokens.Scan()
		if kind == token.EOF {
			return len(lines)
		}
		if kind == token.SEMICOLON { // The scanner inserts one at the end of a line, or in the comment that follows.
			continue
		}
		for i := range 1 + strings.Count(text, "\n") {
			lines[file.Line(position)+i] = true
		}
	}
}

// footprint is what a program links besides the standard library.
type footprint struct {
	parts []string // sorted, such as "module go.etcd.io/bbolt" and "package ./gossip"
	lines int      // of code, in our packages
}

// measureProgram returns the footprint of a main package. It assumes linux/amd64, so that all machines agree.
func measureProgram(t *testing.T, source string) footprint {
	t.Helper()
	program := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(program, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", listedFields, program)
	list.Env = append(os.Environ(), "GOOS=linux", "GOARCH=amd64", "CGO_ENABLED=0")
	parts, lines := make(map[string]bool), 0
	for path, pkg := range decodePackages(t, list) {
		switch {
		case pkg.Module == nil || !pkg.DepOnly: // the standard library, or the program itself
		case pkg.Module.Path != modulePath:
			parts["module "+pkg.Module.Path] = true
		default:
			parts["package ."+strings.TrimPrefix(path, modulePath)] = true
			for _, name := range pkg.GoFiles {
				lines += countCodeLines(readText(t, filepath.Join(pkg.Dir, name)))
			}
		}
	}
	return footprint{parts: slices.Sorted(maps.Keys(parts)), lines: lines}
}

// without returns the elements of list that are not in excluded.
func without(list, excluded []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(excluded, s) })
}
