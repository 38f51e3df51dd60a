package clusterkit_test

// This file holds the rules for the repository that no linter can check. The others are in .golangci.yml.

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

const modulePath = "github.com/skshohagmiah/clusterkit"

// The modules that "make test" covers must require the same version of each shared dependency.
// Otherwise the examples and the library use different code, and the dependency compiles twice.
func TestModules_RequireSameVersions(t *testing.T) {
	t.Parallel()
	requirement := regexp.MustCompile(`(?m)^(?:require )?\s*(\S+) (v\d\S*)`)
	versions := make(map[string]string)
	for _, file := range []string{"go.mod", "adapters/go.mod", "examples/go.mod", "bench/go.mod"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		matches := requirement.FindAllStringSubmatch(string(text), -1)
		if len(matches) == 0 {
			t.Errorf("found no requirement in %s", file)
		}
		for _, match := range matches {
			path, version := match[1], match[2]
			if strings.HasPrefix(path, modulePath) {
				continue // A replace directive points these at this checkout.
			}
			if other, ok := versions[path]; ok && other != version {
				t.Errorf("%s requires %s %s, but another module requires %s", file, path, version, other)
			}
			versions[path] = version
		}
	}
}

// Users ignore the replace directive of a published module, so the module must require a version that exists.
func TestModules_RequireThisRelease(t *testing.T) {
	t.Parallel()
	const requirement = modulePath + " v" + clusterkit.Version + "\n"
	for _, file := range []string{"adapters/go.mod", "examples/go.mod"} {
		if !strings.Contains(readText(t, file), requirement) {
			t.Errorf("%s does not require %s", file, requirement)
		}
	}
}

// A program without tables must not pay for pebble in build time and size.
func TestImports_OnlyReplicaLinksPebble(t *testing.T) {
	t.Parallel()
	for pkg, want := range map[string]bool{".": false, "./cache": false, "./client": false, "./replica": true} {
		deps, err := exec.CommandContext(t.Context(), "go", "list", "-deps", pkg).Output()
		if err != nil {
			t.Fatalf("go list -deps %s: %v", pkg, err)
		}
		if got := strings.Contains(string(deps), "github.com/cockroachdb/pebble"); got != want {
			t.Errorf("package %s links pebble: %t, want %t", pkg, got, want)
		}
	}
}

// Only internal/node has go statements. Other packages use sync.WaitGroup.Go,
// so that they can wait for their goroutines. The test checks only the keyword.
func TestGoStatements_OnlyInNode(t *testing.T) {
	t.Parallel()
	const listFiles = `{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}`
	out, err := exec.Command("go", "list", "-f", listFiles, "./...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	fset := token.NewFileSet()
	for path := range strings.SplitSeq(strings.TrimSpace(string(out)), "\n") {
		if strings.HasSuffix(filepath.Dir(path), filepath.Join("internal", "node")) {
			continue
		}
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			if _, ok := node.(*ast.GoStmt); ok {
				t.Errorf("%s: go statement outside internal/node; use sync.WaitGroup.Go", fset.Position(node.Pos()))
			}
		}
	}
}
