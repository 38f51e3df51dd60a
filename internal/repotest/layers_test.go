package repotest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// layers has every package of every module, from the top down. A package may import only the rows below its own.
//
// The entries of one row are therefore independent. For example, gossip cannot tell raftstore that a node has crashed.
// It wakes raftstore/leadership, which uses both. The entry "x/..." stands for x and all packages below that
// directory, which may import each other.
var layers = []layer{
	{name: "harness", only: publicAPI + "  examples/...", rows: []string{ // It tests the library from outside.
		"bench/...",
		"internal/lab/...",
	}},
	{name: "examples", only: publicAPI, rows: []string{ // Users copy them.
		"examples/...",
	}},
	{name: "test support", rows: []string{
		"clustertest  replica/statemachine/machinetest  replica/internal/replication/replicationtest",
		"internal/testutil/...  replica/internal/enginetest",
	}},
	{name: "programs and optional features", avoids: "internal/node", rows: []string{
		"cmd/clusterkit/...  adapters/...",
		"internal/backup/...  internal/tableimport",
		"internal/adminclient",
		"replica/lock  replica/statemachine",
		"replica  cache  store  statefulset  workload", // A program with only caches does not link pebble.
		"internal/pod  internal/storebackup",
	}},
	{name: "node", rows: []string{
		".",
		"internal/node",
		"internal/node/join",
		"internal/node/listen",
	}},
	// Each of these drives several components. internal/node gives it those, and runs its loops.
	{name: "loops", rows: []string{
		"raftstore/leadership  raftstore/operator  hooks/report",
		"raftstore/propose  hooks/publish  http/mount  internal/status/lifecycle",
		"rebalance/monitor  internal/status/failover/timing  internal/transport/mesh",
		"internal/config",
	}},

	// Routes, jobs and tables reach their node only through internal/attach.
	{name: "routes and jobs", dir: "workload/internal", avoids: components, rows: []string{
		"call  route  state",
		"hold",
	}},

	// A client runs only the calls of tables.
	{name: "tables: services", dir: "replica/internal", avoids: components, rows: []string{
		"service",
	}},
	{name: "tables: endpoints", dir: "replica/internal", rows: []string{"endpoints"}, only: "http  raftstore/fsm  " +
		"topology  internal/topology  internal/auth/access  http/httpjson  replica/tableapi  " +
		"replica/tablebackup  replica/internal/policy"},
	{name: "tables: parts of the service", dir: "replica/internal", avoids: components, rows: []string{
		"stats",
		"scrub  machine",
	}},
	{name: "tables: I/O", dir: "replica/internal", avoids: components + " replica/internal/router", rows: []string{
		"server",
		"storage/...  wal  machine/statedir",
	}},
	{name: "tables: engine", dir: "replica/internal", pure: true, rows: []string{
		"engine  machine/progress  machine/verdict  scrub/schedule",
		"tablestate",
		"replication",
		"tablestate/history  tablestate/locks  tablestate/rowcache  " +
			"replication/catchup  replication/compare  replication/lag  replication/repair  replication/rounds",
		"format",
		"kv  uptime  worklist",
	}},
	{name: "tables: calls", dir: "replica/internal", avoids: components, rows: []string{
		"tablehttp",
		"rawtable",
		"backup  combiner  reconcile  watch",
		"router",
		"policy  tracing",
		"tableerr",
	}},
	{name: "tables: messages", dir: "replica/internal", pure: true, rows: []string{
		"protocol",
		"replog",
		"wire",
	}},

	{name: "data path", rows: []string{
		"internal/attach",
		"hooks/ownership",
	}},
	{name: "components", rows: []string{
		components + "  client  raftstore/recovery",
		"raftstore/internal/disk  raftstore/internal/transport",
	}},
	{name: "parts of components", rows: []string{
		"http/httpjson  replica/tablebackup",
		"hooks/failures  internal/status/health",
		"hooks/inflight  hooks/revocation  rebalance/load  internal/status/events  internal/status/failover",
	}},
	{name: "support", dir: "internal", rows: []string{
		"transport/exchange",
		"transport/rpc", // The core does not link it.
		"codec  transport/pool",
		"transport/streams",
		"auth/...",
		"transport/connlimit  transport/dial  transport/rawconn",
		"transport/netutil  transport/keyed  transport/peek  util/fstree",
		"util/fsutil",
		"util/guard  util/interrupt  util/resources  util/switches  util/wakeup",
		"util/setting",
	}},
	{name: "decisions", pure: true, rows: []string{
		"rebalance/placement  rebalance/primaries  replica/lock/internal/queue",
		"raftstore/admission  raftstore/election  internal/node/membership  workload/internal/quiesce",
		"raftstore/fsm",
		"internal/topology  internal/outcome  http/api  replica/tableapi",
		"topology  ring  ring/hashring",
		"internal/version  internal/util/duration  internal/util/textcheck",
	}},
}

const (
	components = "gossip  raftstore  rebalance  hooks  http  raftstore/lease  internal/transport/peer"
	publicAPI  = ".  cache  client  clustertest  http/api  ring  statefulset  store  topology  workload  " +
		"replica  replica/lock  replica/statemachine/...  replica/tableapi"

	// impure has the imports that bring I/O, randomness, logging or concurrency.
	impure = "context  crypto/rand  golang.org/x/sys/...  log/...  math/rand/...  net/...  os/...  sync/...  syscall"
	// clock has the names in package time that read a clock or hold its reading.
	clock = "After  AfterFunc  NewTicker  NewTimer  Now  Since  Sleep  Tick  Time  Until"
)

// owners has the imports that only some packages may use. The first match applies.
var owners = []owner{
	// One package wraps each large library, so an upgrade concerns only that package. Benchmarks build other systems.
	{"github.com/hashicorp/memberlist", "gossip  bench/..."},
	{"github.com/hashicorp/raft-boltdb/...  go.etcd.io/bbolt/...", "raftstore/internal/disk  bench/...  examples/..."},
	{"github.com/hashicorp/...", "raftstore  raftstore/internal/...  raftstore/recovery  bench/..."},
	{"github.com/buraksezer/consistent", "ring/hashring  bench/..."},
	{"github.com/cockroachdb/pebble/...", "replica/internal/storage/...  internal/backup/archive  " +
		"bench/...  examples/..."},
	{"github.com/maypok86/otter/...", "cache"},
	{"github.com/prometheus/client_golang/prometheus", "..."}, // Its types are part of the public API.
	{"github.com/prometheus/client_golang/...", "http  internal/backup  bench/...  examples/..."},

	// These belong to the application. The first two register handlers on its default mux.
	{"expvar  net/http/pprof  go.opentelemetry.io/otel/sdk/...", "bench/...  examples/..."},
	// Tracing is off unless an option sets a provider. A route starts no span, and only passes the provider on.
	{"go.opentelemetry.io/otel", "workload/internal/route  bench/...  examples/..."},

	{"testing/...", "bench/...  examples/...  internal/lab/...  internal/testutil/...  clustertest  " +
		"replica/statemachine/machinetest"},
	// These packages pass memory to system calls.
	{"unsafe", "raftstore/lease  internal/transport/rawconn  internal/util/fsutil  replica/internal/wal"},
	{modulePath + "/internal/node/join  " + modulePath + "/internal/node/listen", "internal/node/..."},
}

// A layer is a group of rows with the same rules. Every list in this file is separated by spaces.
type layer struct {
	name string
	dir  string // the directory that the entries of rows are relative to
	rows []string
	// pure packages are deterministic, so tests can explore them without a cluster. They use nothing that is in impure
	// or in clock, and import only pure packages.
	pure bool
	// avoids has the packages of lower layers that this one must not import. only, if set, has all that it may import.
	avoids, only string
}

type owner struct{ imports, packages string }

func TestLayers_RepositoryFollowsThem(t *testing.T) {
	t.Parallel()
	for _, violation := range checkLayers(t, os.DirFS(".")) {
		t.Error(violation)
	}
}

func TestLayers_CatchEachKindOfViolation(t *testing.T) {
	t.Parallel()
	importOf := func(pkg string) string { return fmt.Sprintf("import %q", path.Join(modulePath, pkg)) }
	for _, test := range []struct{ name, file, source, want string }{
		{"downward", "gossip/a.go", importOf("ring"), ""},
		{"within an entry", "internal/auth/a/a.go", importOf("internal/auth/b"), ""},
		{"test file", "ring/a_test.go", importOf("."), ""},
		{"package of tests", "new/doc.go", "", ""},
		{"duration", "ring/a.go", `import "time"; var d time.Duration`, ""},

		{"upward", "gossip/a.go", importOf("."), "not in a lower row"},
		{"other component", "gossip/a.go", importOf("raftstore"), "not in a lower row"},
		{"other platform", "gossip/a_windows.go", importOf("hooks"), "not in a lower row"},
		{"test support", "cmd/clusterkit/a.go", importOf("clustertest"), "not in a lower row"},
		{"tables in a cache", "cache/a.go", importOf("replica"), "not in a lower row"},
		{"engine in a client", "replica/internal/router/a.go", importOf("replica/internal/engine"), "lower row"},
		{"hooks in tables", "replica/internal/service/a.go", importOf("hooks"), "must not use"},
		{"harness", "bench/a.go", importOf("raftstore/fsm"), "must not use"},
		{"example", "examples/kv/a.go", importOf("gossip"), "must not use"},
		{"I/O", "ring/a.go", `import "net/http"`, "is not pure"},
		{"indirect I/O", "replica/internal/engine/a.go", importOf("internal/util/fsutil"), "is not pure"},
		{"clock", "ring/a.go", `import "time"; var now = time.Now`, "has no clock"},
		{"renamed clock", "ring/a.go", `import t "time"; var now t.Time`, "has no clock"},
		{"library", "hooks/a.go", `import "github.com/hashicorp/raft"`, "belongs to"},
		{"debug handlers", "http/a.go", `import _ "net/http/pprof"`, "belongs to"},
		{"testing", "http/a.go", `import "testing"`, "belongs to"},
		{"unsafe", "http/mount/a.go", `import "unsafe"`, "belongs to"},
		{"part of the node", "a.go", importOf("internal/node/join"), "belongs to"},
		{"new package", "gossip/new/a.go", "var v int", "is in no layer"},
		{"deleted package", "hooks/code.go", "", "has no package"},
	} {
		tree := make(fstest.MapFS)
		for _, entry := range layerEntries() {
			dir := strings.TrimSuffix(entry.pattern, "/...")
			tree[path.Join(dir, "code.go")] = &fstest.MapFile{Data: []byte("package p; var v int")}
		}
		tree[test.file] = &fstest.MapFile{Data: []byte("package p; " + test.source)}
		got := strings.Join(checkLayers(t, tree), "\n")
		if !strings.Contains(got, test.want) || (test.want == "" && got != "") {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

// layerEntry is one entry of a row. Rows count from the top, through all layers.
type layerEntry struct {
	pattern string
	layer   *layer
	row     int
}

func layerEntries() (entries []*layerEntry) {
	row := 0
	for _, layer := range layers {
		for _, patterns := range layer.rows {
			row++
			for pattern := range strings.FieldsSeq(patterns) {
				entries = append(entries, &layerEntry{path.Join(layer.dir, pattern), &layer, row})
			}
		}
	}
	return entries
}

// findEntry returns the entry for a directory, or nil.
func findEntry(entries []*layerEntry, dir string) *layerEntry {
	for _, entry := range entries {
		if isListed(dir, entry.pattern) {
			return entry
		}
	}
	return nil
}

// isListed reports whether a name matches a pattern in the list.
func isListed(name, list string) bool {
	return slices.ContainsFunc(strings.Fields(list), func(pattern string) bool {
		prefix, isTree := strings.CutSuffix(pattern, "...")
		return name == pattern || (isTree && strings.HasPrefix(name+"/", prefix))
	})
}

// checkLayers returns the violations in a source tree. It only parses, so it covers all modules and all platforms.
func checkLayers(t *testing.T, tree fs.FS) (violations []string) {
	t.Helper()
	report := func(format string, args ...any) { violations = append(violations, fmt.Sprintf(format, args...)) }
	entries := layerEntries()
	hasPackage := make(map[*layerEntry]bool)
	for name, file := range parseNonTestFiles(t, tree) {
		dir := path.Dir(name)
		entry := findEntry(entries, dir)
		if entry == nil {
			report("%s is in no layer: add it to layers, below the packages that import it", dir)
			continue
		}
		hasPackage[entry] = true
		for _, spec := range file.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			if reason := refuseImport(entries, dir, imported); reason != "" {
				report("%s imports %s, which %s", name, imported, reason)
			}
			if entry.layer.pure && imported == "time" && usesClock(file, spec) {
				report("%s is pure, so it has no clock: pass it a time.Duration", name)
			}
		}
	}
	for _, entry := range entries {
		if !hasPackage[entry] {
			report("the entry %s has no package: remove it from layers", entry.pattern)
		}
	}
	slices.Sort(violations)
	return slices.Compact(violations)
}

// refuseImport returns why the package in dir must not have an import, or "" if it may.
func refuseImport(entries []*layerEntry, dir, imported string) string {
	const notPure = "is not pure: let the caller do that work"
	i := slices.IndexFunc(owners, func(o owner) bool { return isListed(imported, o.imports) })
	if i >= 0 && !isListed(dir, owners[i].packages) {
		return "belongs to " + strings.Join(strings.Fields(owners[i].packages), ", ")
	}
	from := findEntry(entries, dir)
	if from.layer.pure && isListed(imported, impure) {
		return notPure
	}
	suffix, isOurs := strings.CutPrefix(imported+"/", modulePath+"/")
	if !isOurs {
		return ""
	}
	importedDir := path.Clean(suffix)
	switch to := findEntry(entries, importedDir); {
	case to == nil:
		return "is in no layer"
	case to != from && to.row <= from.row:
		return "is not in a lower row: connect the two in a package above both"
	case to.layer == from.layer:
		return ""
	case from.layer.pure && !to.layer.pure:
		return notPure
	case isListed(importedDir, from.layer.avoids), from.layer.only != "" && !isListed(importedDir, from.layer.only):
		return fmt.Sprintf("the layer %q must not use", from.layer.name)
	}
	return ""
}

// usesClock reports whether a file uses a name in clock through its import of package time.
func usesClock(file *ast.File, timeImport *ast.ImportSpec) bool {
	name := "time"
	if timeImport.Name != nil {
		name = timeImport.Name.Name
	}
	for node := range ast.Preorder(file) {
		if selector, ok := node.(*ast.SelectorExpr); ok {
			if pkg, ok := selector.X.(*ast.Ident); ok && pkg.Name == name && isListed(selector.Sel.Name, clock) {
				return true
			}
		}
	}
	return false
}

// parseNonTestFiles returns the Go files by path. It omits those that declare nothing, so a package that has only tests
// and a doc.go needs no layer.
func parseNonTestFiles(t *testing.T, tree fs.FS) map[string]*ast.File {
	t.Helper()
	files := make(map[string]*ast.File)
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case name == "bin":
			return fs.SkipDir // "make kubernetes" unpacks sources there.
		case d.IsDir() && (d.Name() == "testdata" || strings.ContainsAny(d.Name()[:1], "._")):
			return fs.SkipDir // as the go command does
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
		if err == nil && len(file.Decls) > 0 {
			files[name] = file
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
