package clusterkit_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"unicode/utf8"
)

const module = "github.com/skshohagmiah/clusterkit"

// rooms lists, for every package, the packages of this module that it may
// import. An arrow that is not here is a mistake, or a decision to be made in
// ARCHITECTURE.md first.
var rooms = map[string][]string{
	// hooks and http for their types
	"":                {"topology", "hooks", "http", "internal/config", "internal/node"},
	"internal/config": {"topology", "ring", "internal/certs", "internal/lease"},
	"internal/node": {
		"topology", "ring", "gossip", "raftstore", "rebalance", "hooks", "http", "internal/config", "internal/certs",
		"internal/history", "internal/inflight", "internal/lease", "internal/peer", "internal/quick",
		"internal/streams",
	},
	"topology":            {},
	"ring":                {},
	"rebalance/placement": {"ring"},
	"rebalance":           {"topology", "ring", "rebalance/placement"},
	"gossip":              {"topology", "ring"},
	"raftstore":           {"topology", "ring"},
	"hooks":               {"topology", "ring"},
	"http":                {"topology", "ring", "internal/history", "internal/streams"},
	"client": {
		"topology", "ring", "internal/certs", "internal/bearer", "internal/quick", "internal/streams",
	},
	"deploy/monitoring":  {},
	"cmd/clusterkit":     {"topology", "raftstore", "internal/certs", "internal/bearer"},
	"internal/wakeup":    {},
	"internal/bearer":    {},
	"internal/bubble":    {},
	"internal/browser":   {},
	"internal/local":     {},
	"internal/certs":     {},
	"internal/certstest": {"", "internal/certs"},
	"internal/closed":    {},
	"internal/dial":      {},
	"internal/timelimit": {},
	"internal/fuzz":      {},
	"internal/lease":     {"topology", "ring"},
	"internal/peer":      {"topology", "ring"},
	"internal/history":   {"topology"},
	"internal/inflight":  {},
	"internal/layers":    {},
	"internal/strangers": {},
	"internal/streams":   {},
	"internal/simnet":    {},
	"internal/plain":     {},
	"internal/quick":     {},
	"internal/sim":       {"", "topology", "ring", "internal/simnet"},

	"lab/attack":  {},
	"lab/demo":    {"topology", "lab/procs"},
	"lab/figures": {},
	"lab/linear":  {},
	"lab/netlab":  {},
	"lab/procs":   {"topology"},

	"replica": {
		"", "client", "internal/streams", "replica/internal/wire", "replica/internal/fields", "replica/internal/host",
		"replica/internal/once", "replica/internal/replog", "ring",
	},
	"replica/replicatest":         {"", "internal/simnet", "replica"},
	"replica/internal/lab":        {"", "internal/bubble", "internal/simnet"},
	"replica/internal/wire":       {},
	"replica/internal/fields":     {},
	"replica/internal/replog":     {"replica/internal/fields"},
	"replica/internal/once":       {"replica/internal/fields"},
	"replica/internal/disk":       {"internal/quick"},
	"replica/internal/nodelog":    {"replica/internal/disk", "replica/internal/fields", "replica/internal/replog"},
	"replica/internal/checkpoint": {"replica/internal/disk", "replica/internal/fields", "replica/internal/replog"},
	"replica/internal/mesh":       {""},
	"replica/internal/host": {
		"", "topology", "replica/internal/checkpoint", "replica/internal/disk", "replica/internal/fields",
		"replica/internal/mesh", "replica/internal/nodelog", "replica/internal/replog",
	},
}

// forTests reports whether a package is a lab or a helper of tests: no node runs it.
func forTests(name string) bool {
	helpers := []string{"internal/bubble", "internal/certstest", "internal/fuzz", "internal/sim", "internal/simnet"}
	return strings.HasPrefix(name, "lab/") || slices.Contains(helpers, name)
}

// public lists the packages whose API is promised.
var public = []string{"", "topology", "client", "ring", "replica", "replica/replicatest"}

// TestWhatIsNotPromisedSaysSo in the first line of its documentation.
func TestWhatIsNotPromisedSaysSo(t *testing.T) {
	t.Parallel()
	for _, p := range packages(t) {
		name := room(p.ImportPath)
		open := !strings.Contains("/"+name+"/", "/internal/") && p.Name != "main" && len(p.GoFiles) > 0
		if first, _, _ := strings.Cut(p.Doc, "."); open && !slices.Contains(public, name) &&
			!strings.Contains(first, "is internal to ClusterKit") {
			t.Errorf("%q can be imported by everybody: "+
				"is it public, or does it say that it is internal to ClusterKit?", name)
		}
	}
}

// leaves import nothing of this module, and every room may import them, but
// for the pure ones.
var leaves = []string{
	"internal/closed", "internal/plain", "internal/wakeup", "internal/dial", "internal/timelimit", "internal/layers",
	"internal/strangers", "internal/browser", "internal/local",
}

// pure lists packages that decide and must not touch the world.
var pure = []string{
	"topology", "ring", "rebalance/placement", "replica/internal/fields", "replica/internal/replog",
	"replica/internal/once",
}

// worldly are the imports that no pure package may have. Of package time it
// may have durations, which are numbers, and nothing that reads a clock.
var worldly = []string{
	"net", "net/http", "os", "log", "log/slog", "math/rand", "math/rand/v2", "crypto/rand", "context", "sync",
}

type goPackage struct {
	ImportPath string
	Name       string
	Doc        string
	Imports    []string
	Dir        string
	GoFiles    []string
}

// listed are the packages of this module. To list them takes a second.
var listed = sync.OnceValues(func() ([]goPackage, error) {
	out, err := exec.Command("go", "list", "-json=ImportPath,Name,Doc,Imports,Dir,GoFiles", "./...").Output()
	if err != nil {
		return nil, err
	}
	var all []goPackage
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p goPackage
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
})

func packages(t *testing.T) []goPackage {
	t.Helper()
	all, err := listed()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	return all
}

func room(path string) string {
	return strings.TrimPrefix(strings.TrimPrefix(path, module), "/")
}

// TestArrows holds the imports between the rooms of the house against the plan.
func TestArrows(t *testing.T) {
	t.Parallel()
	for _, p := range packages(t) {
		name := room(p.ImportPath)
		allowed, known := rooms[name]
		if !known {
			t.Errorf("package %q is in no room: add it to the plan", name)
			continue
		}
		for _, imp := range p.Imports {
			if imp != module && !strings.HasPrefix(imp, module+"/") {
				continue
			}
			if slices.Contains(leaves, room(imp)) && !slices.Contains(pure, name) {
				continue
			}
			if !slices.Contains(allowed, room(imp)) {
				t.Errorf("%q imports %q: no such arrow in the plan", name, room(imp))
			}
		}
		if slices.Contains(pure, name) {
			for _, imp := range p.Imports {
				if slices.Contains(worldly, imp) {
					t.Errorf("pure package %q imports %s", name, imp)
				}
			}
			for _, file := range p.GoFiles {
				checkDurationsOnly(t, filepath.Join(p.Dir, file))
			}
		}
	}
}

// checkDurationsOnly finds uses of package time other than durations.
func checkDurationsOnly(t *testing.T, path string) {
	t.Helper()
	durations := []string{"Duration", "Nanosecond", "Microsecond", "Millisecond", "Second", "Minute", "Hour"}
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, imp := range f.Imports {
		if imp.Path.Value == `"time"` && imp.Name != nil {
			t.Errorf("%s: package time under another name", fset.Position(imp.Pos()))
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		sel, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		if x, ok := sel.X.(*ast.Ident); ok && x.Name == "time" && !slices.Contains(durations, sel.Sel.Name) {
			t.Errorf("%s: a pure package uses time.%s", fset.Position(sel.Pos()), sel.Sel.Name)
		}
		return true
	})
}

// TestOneImporter holds libraries to the one room that wraps them.
func TestOneImporter(t *testing.T) {
	t.Parallel()
	only := map[string][]string{
		"github.com/buraksezer/consistent":               {"ring"},
		"github.com/hashicorp/raft":                      {"raftstore"},
		"github.com/hashicorp/raft-boltdb/v2":            {"raftstore"},
		"github.com/hashicorp/go-msgpack/v2/codec":       {"raftstore"},
		"github.com/hashicorp/memberlist":                {"gossip"},
		"github.com/prometheus/client_golang/prometheus": {"http"},
	}
	for _, p := range packages(t) {
		for _, imp := range p.Imports {
			if owners, ok := only[imp]; ok && !slices.Contains(owners, room(p.ImportPath)) {
				t.Errorf("%q imports %s, which belongs to %v", room(p.ImportPath), imp, owners)
			}
		}
	}
}

// TestGoroutinesHaveOwners finds `go` statements outside internal/node, which runs a
// node: other packages offer Run and use sync.WaitGroup.Go, so that whoever starts a
// goroutine waits for it.
func TestGoroutinesHaveOwners(t *testing.T) {
	t.Parallel()
	for _, p := range packages(t) {
		if room(p.ImportPath) == "internal/node" {
			continue
		}
		for _, file := range p.GoFiles {
			fset := token.NewFileSet()
			f, err := parser.ParseFile(fset, filepath.Join(p.Dir, file), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(f, func(n ast.Node) bool {
				if g, ok := n.(*ast.GoStmt); ok {
					t.Errorf("%s: a go statement outside internal/node: use sync.WaitGroup.Go", fset.Position(g.Pos()))
				}
				return true
			})
		}
	}
}

// sources calls check for each Go file of this repository, and for none that lies in
// bin, where make builds other programs too.
func sources(check func(path string) error) error {
	return filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path == "bin":
			return fs.SkipDir
		case d.IsDir() || !strings.HasSuffix(path, ".go"):
			return nil
		}
		return check(path)
	})
}

// TestBubblesRunAlone finds bubbles that are not begun by package bubble, which
// sees to it that the race detector bears them.
func TestBubblesRunAlone(t *testing.T) {
	t.Parallel()
	err := sources(func(path string) error {
		if strings.HasPrefix(path, filepath.Join("internal", "sim", "replay")) ||
			filepath.Dir(path) == filepath.Join("internal", "bubble") {
			return nil // stand-ins for libraries, which cannot import it, and itself
		}
		fset := token.NewFileSet()
		f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(f, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			if x, ok := sel.X.(*ast.Ident); ok && x.Name == "synctest" && sel.Sel.Name == "Test" {
				t.Errorf("%s: synctest.Test: use bubble.Test", fset.Position(sel.Pos()))
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestRacesAreSoughtInAllOthers: make test-long looks for races in every package that is not pure.
func TestRacesAreSoughtInAllOthers(t *testing.T) {
	t.Parallel()
	b, err := os.ReadFile("Makefile")
	if err != nil {
		t.Fatal(err)
	}
	if want := "\nPURE    := " + strings.Join(pure, " ") + "\n"; !strings.Contains(string(b), want) {
		t.Errorf("the Makefile has not the line %s", want)
	}
}

// TestModulesAgree holds the modules that make test runs to one version of what they share: then
// it is compiled once for all of them, and so is every package of this library that needs it.
func TestModulesAgree(t *testing.T) {
	t.Parallel()
	required := regexp.MustCompile(`(?m)^(?:require )?\s*(\S+) (v\d\S*)`)
	versions := make(map[string]string)
	for _, dir := range []string{".", "examples", "bench"} {
		b, err := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range required.FindAllStringSubmatch(string(b), -1) {
			path, version := m[1], m[2]
			if strings.HasPrefix(path, module) {
				continue // of this directory, whatever go.mod says
			}
			if known := versions[path]; known != "" && known != version {
				t.Errorf("%s/go.mod has %s %s, another one %s", dir, path, version, known)
			}
			versions[path] = version
		}
	}
	if len(versions) < 20 {
		t.Errorf("only %d modules are required", len(versions))
	}
}

// TestSizes keeps files below 500 lines and functions below 70: what is
// larger holds more than one idea.
func TestSizes(t *testing.T) {
	t.Parallel()
	const maxFile, maxFunction = 500, 70
	err := sources(func(path string) error {
		if strings.HasSuffix(path, "_test.go") {
			return nil
		}
		fset := token.NewFileSet()
		f, err := parser.ParseFile(fset, path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		if lines := fset.File(f.Pos()).LineCount(); lines > maxFile {
			t.Errorf("%s has %d lines, at most %d", path, lines, maxFile)
		}
		for _, decl := range f.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok {
				continue
			}
			if lines := fset.Position(fn.End()).Line - fset.Position(fn.Pos()).Line + 1; lines > maxFunction {
				t.Errorf("%s: %s has %d lines, at most %d", fset.Position(fn.Pos()), fn.Name.Name, lines, maxFunction)
			}
			if exportedWithoutDoc(fn) {
				t.Errorf("%s: exported %s has no doc comment", fset.Position(fn.Pos()), fn.Name.Name)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// exportedWithoutDoc reports whether a function is part of an API and says
// nothing of itself. Methods that only satisfy an interface of the standard
// library explain themselves.
func exportedWithoutDoc(fn *ast.FuncDecl) bool {
	if !fn.Name.IsExported() || fn.Doc != nil {
		return false
	}
	if fn.Recv == nil {
		return true
	}
	recv := fn.Recv.List[0].Type
	if star, ok := recv.(*ast.StarExpr); ok {
		recv = star.X
	}
	id, ok := recv.(*ast.Ident)
	return ok && id.IsExported() &&
		!slices.Contains([]string{"Error", "Unwrap", "Is", "String", "ServeHTTP"}, fn.Name.Name)
}

// TestNothingIsServedBehindTheBack: what the program that embeds this library
// serves, it has asked for.
func TestNothingIsServedBehindTheBack(t *testing.T) {
	t.Parallel()
	shared := []string{"Handle", "HandleFunc", "DefaultServeMux", "ListenAndServe", "ListenAndServeTLS", "Serve"}
	for _, p := range packages(t) {
		for _, imp := range p.Imports {
			if imp == "net/http/pprof" || imp == "expvar" {
				t.Errorf("%q imports %s", room(p.ImportPath), imp)
			}
		}
		for _, file := range p.GoFiles {
			fset := token.NewFileSet()
			f, err := parser.ParseFile(fset, filepath.Join(p.Dir, file), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(f, func(n ast.Node) bool {
				sel, ok := n.(*ast.SelectorExpr)
				if !ok {
					return true
				}
				if x, ok := sel.X.(*ast.Ident); ok && x.Name == "http" && slices.Contains(shared, sel.Sel.Name) {
					t.Errorf("%s: http.%s uses the mux, or a server, without limits that every program shares",
						fset.Position(sel.Pos()), sel.Sel.Name)
				}
				return true
			})
		}
	}
}

// TestWalks: the walks of ARCHITECTURE.md name functions that exist, in these files.
func TestWalks(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	steps := regexp.MustCompile("`([a-z/]+/[a-z_]+\\.go)`,?\\s+\\(?`(\\w+)`").FindAllStringSubmatch(string(text), -1)
	for _, step := range steps {
		f, err := parser.ParseFile(token.NewFileSet(), step[1], nil, parser.SkipObjectResolution)
		if err != nil {
			t.Error(err)
			continue
		}
		if !slices.ContainsFunc(f.Decls, func(d ast.Decl) bool {
			fn, ok := d.(*ast.FuncDecl)
			return ok && fn.Name.Name == step[2]
		}) {
			t.Errorf("%s has no function %s", step[1], step[2])
		}
	}
	if len(steps) < 20 {
		t.Errorf("%d steps are found: the test is blind", len(steps))
	}
}

// TestCodemap: ARCHITECTURE.md has a row for every package, and the files that it names exist.
func TestCodemap(t *testing.T) {
	t.Parallel()
	b, err := os.ReadFile("ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	text := string(b)
	for _, p := range packages(t) {
		if name := room(p.ImportPath); name != "" && !strings.Contains(text, "`"+name+"/`") {
			t.Errorf("the codemap has no row for %s", name)
		}
	}
	for _, m := range regexp.MustCompile("`([a-z/]+/[a-z_]+\\.go)`").FindAllStringSubmatch(text, -1) {
		if _, err := os.Stat(m[1]); err != nil {
			t.Error(err)
		}
	}
}

// TestRootIsTheAPI: the root package stays what go doc shows, and starts no goroutine by other means
// than the go statement either.
func TestRootIsTheAPI(t *testing.T) {
	t.Parallel()
	const maxFiles, maxLines = 13, 1600
	all := packages(t)
	root := all[slices.IndexFunc(all, func(p goPackage) bool { return p.ImportPath == module })]
	lines := 0
	for _, file := range root.GoFiles {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		lines += bytes.Count(b, []byte("\n"))
		if bytes.Contains(b, []byte(".Go(")) || bytes.Contains(b, []byte(".AfterFunc(")) {
			t.Errorf("%s starts a goroutine", file)
		}
	}
	if len(root.GoFiles) > maxFiles || lines > maxLines {
		t.Errorf("%d lines in %d files, at most %d in %d", lines, len(root.GoFiles), maxLines, maxFiles)
	}
}

// TestWorkaroundsNameTheirEnd: each stands in the file of its library, which says at what version that
// was looked at last, and says when it may go.
func TestWorkaroundsNameTheirEnd(t *testing.T) {
	t.Parallel()
	err := sources(func(path string) error {
		if strings.HasSuffix(path, "_test.go") {
			return nil
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		references, version := false, false
		for _, c := range f.Comments {
			text := strings.Join(strings.Fields(c.Text()), " ")
			version = version || strings.Contains(text, "as of v")
			if strings.Contains(text, "Upstream:") {
				references = true
				if !strings.Contains(text, "may go when") {
					t.Errorf("%s: %.40q does not say when it may go", path, text)
				}
			}
		}
		switch own := strings.HasPrefix(filepath.Base(path), "workarounds_"); {
		case references && !own:
			t.Errorf("%s has a workaround: move it to workarounds_<library>.go", path)
		case own && !(references && version):
			t.Errorf(`%s lacks "Upstream:" or "as of v"`, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestLineWidth keeps lines below 120 columns, with four for a tab. Raw strings, struct tags among them,
// and the output of examples cannot be broken.
func TestLineWidth(t *testing.T) {
	t.Parallel()
	err := sources(func(path string) error {
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		fset := token.NewFileSet()
		f, err := parser.ParseFile(fset, path, b, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		lines := strings.Split(string(b), "\n")
		for n := range ast.Preorder(f) {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Value[0] == '`' {
				clear(lines[fset.Position(lit.Pos()).Line-1 : fset.Position(lit.End()).Line])
			}
		}
		for i, line := range lines {
			width := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t")
			if width >= 120 && !strings.Contains(line, "// Output:") {
				t.Errorf("%s:%d has %d columns", path, i+1, width)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
