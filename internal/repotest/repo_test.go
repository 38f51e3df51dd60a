package repotest

// This file holds the rules for the repository that no linter can check. The others are in .golangci.yml.

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const modulePath = "github.com/skshohagmiah/clusterkit"

// TestMain changes to the root of the repository, so that tests and their messages use the paths that Git shows.
func TestMain(m *testing.M) {
	if err := os.Chdir("../.."); err != nil {
		panic(err)
	}
	m.Run()
}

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

// A newcomer should see the design on the first screen.
func TestRoot_HasAtMost45Entries(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "git", "ls-tree", "--name-only", "HEAD").Output()
	if err != nil {
		t.Skipf("this is not a Git checkout: %v", err)
	}
	if entries := strings.Fields(string(out)); len(entries) > 45 {
		t.Errorf("the root has %d entries; move or merge some: %s", len(entries), entries)
	}
}

// A program without tables must not pay for pebble in build time and size.
func TestImports_OnlyReplicaLinksPebble(t *testing.T) {
	t.Parallel()
	for pkg, want := range map[string]bool{
		".": false, "./cache": false, "./client": false, "./clustertest": false, "./replica": true,
	} {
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
	fset := token.NewFileSet()
	for _, path := range listGoFiles(t) {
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

// listGoFiles returns the paths of the source files of the root module, without tests.
func listGoFiles(t *testing.T) []string {
	t.Helper()
	const listFiles = `{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}`
	out, err := exec.Command("go", "list", "-f", listFiles, "./...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// maxMethods limits the methods of one type. Each method can change every field, so a reader of a larger type cannot
// tell which of them keep its invariants. The largest type of etcd/raft has 43 methods, and that of memberlist 91.
const maxMethods = 120

// The limit includes unexported methods and those of embedded types.
func TestTypes_HaveAtMost120Methods(t *testing.T) {
	t.Parallel()
	counts := countMethods(t, "./...")
	if counts["internal/node.member"] == 0 {
		t.Error("the count omits the unexported type internal/node.member")
	}
	for name, count := range counts {
		if count > maxMethods {
			t.Errorf("%s has %d methods, want at most %d: move a component and its state into a type of its own",
				name, count, maxMethods)
		}
	}
}

// countMethods returns the size of the method set of a pointer to each package-level type, by names such as
// "cache.Options". It omits aliases and test files. It reads the source, because export data lacks unexported types.
func countMethods(t *testing.T, pattern string) map[string]int {
	t.Helper()
	packages := listPackages(t, pattern)
	fset := token.NewFileSet()
	config := types.Config{IgnoreFuncBodies: true, Importer: exportImporter(fset, packages)}
	counts := make(map[string]int)
	for path, listed := range packages {
		if listed.DepOnly {
			continue
		}
		var files []*ast.File
		for _, name := range listed.GoFiles {
			file, err := parser.ParseFile(fset, filepath.Join(listed.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		pkg, err := config.Check(path, fset, files, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range pkg.Scope().Names() {
			if object, ok := pkg.Scope().Lookup(name).(*types.TypeName); ok && !object.IsAlias() {
				receiver := object.Type()
				if !types.IsInterface(receiver) {
					receiver = types.NewPointer(receiver)
				}
				counts[strings.TrimPrefix(path, modulePath+"/")+"."+name] = types.NewMethodSet(receiver).Len()
			}
		}
	}
	return counts
}

// listedPackage has the fields that "go help list" describes.
type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
	DepOnly                 bool
	Module                  *struct{ Path string }
}

// listedFields is the flag that makes "go list" print a listedPackage.
const listedFields = "-json=ImportPath,Dir,Export,GoFiles,DepOnly,Module"

// listPackages compiles the packages that match a pattern. It returns them and their dependencies by import path.
func listPackages(t *testing.T, pattern string) map[string]listedPackage {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "-export", listedFields, pattern)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // shares the build cache of make test
	return decodePackages(t, cmd)
}

// decodePackages runs a "go list" command that has the flag listedFields, and returns its packages by import path.
func decodePackages(t *testing.T, cmd *exec.Cmd) map[string]listedPackage {
	t.Helper()
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	packages := make(map[string]listedPackage)
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var listed listedPackage
		if err := decoder.Decode(&listed); err != nil {
			t.Fatal(err)
		}
		packages[listed.ImportPath] = listed
	}
	return packages
}

// exportImporter imports the listed packages from the compiler's descriptions of their API.
func exportImporter(fset *token.FileSet, packages map[string]listedPackage) types.Importer {
	return importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(packages[path].Export)
	})
}
