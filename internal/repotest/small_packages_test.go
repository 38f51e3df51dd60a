package repotest

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// minPackageLines is the least that a package of the library should have, with comments and without tests. Each package
// is one more name to learn, so less code belongs in the package where a reader would look for it.
const minPackageLines = 200

// smallPackages has the packages that may be smaller, each with the reason why no other package can take its code.
var smallPackages = map[string]string{
	// These are pure, and the packages that use them are not.
	"raftstore/election":              "it is the pure half of raftstore/leadership",
	"replica/internal/scrub/schedule": "it is the pure half of replica/internal/scrub",
	"replica/lock/internal/queue":     "it is the pure half of replica/lock",

	// These keep code out of programs that do not need it.
	"hooks/failures":           "it is pure, and the hooks, the jobs and the routes share it",
	"hooks/revocation":         "hooks and the calls of tables share it, and those calls must not import hooks",
	"internal/auth/clientauth": "package client and the CLI share it, and the core must not link it",
	"internal/outcome":         "package client needs it, and links no other pure package that is not public",
	"internal/storebackup":     "package store and the CLI share it, and store must not export it",
	"internal/transport/keyed": "package client and routes share it, and neither may link the other",
	"internal/transport/peek":  "package client and routes share it, and the core must not link it",
	"internal/util/fstree":     "tables and disaster recovery share it, and the core must not link it",
	"ring/hashring":            "it wraps a module that the users of package ring must not link",

	"internal/lab/fixtures": "it is a command",

	// These confine an access.
	"internal/transport/rawconn": "it uses unsafe, which the parsers in netutil must not",
	"internal/util/resources":    "it lets tables store a value in a client.Client, which must not export that",

	// Independent packages share each of these, and no package below them all has its subject.
	"internal/util/duration":    "the variables, the HTTP API and the CLI take the same durations",
	"internal/util/interrupt":   "the CLI and package revert share it, and the core must not link it",
	"internal/util/setting":     "the node, the client and the CLI must read a setting in the same way",
	"internal/util/switches":    "rawconn, the node, the client and the server of tables read it",
	"internal/util/textcheck":   "it is pure, and the topology, the hooks and the CLI use it",
	"internal/util/wakeup":      "almost every package with a goroutine uses it",
	"internal/version":          "it is pure, and every package with a format uses it",
	"replica/internal/uptime":   "both halves of the engine and their parts read this clock",
	"replica/internal/wire":     "the log, the protocol and the stored formats of tables are built from it",
	"replica/internal/worklist": "both halves of the engine and their parts use this queue",

	// A test links only the helpers that it uses. Go also does not let the tests inside a package import a helper that
	// imports the package.
	"internal/lab/kvload":            "it imports testing, which the load generator in internal/lab/workload avoids",
	"internal/lab/tenants":           "the tests of rebalance use it, and must not need the modules of the lab",
	"internal/testutil/bubble":       "clustertest links it, so it must bring no other helper into a user's tests",
	"internal/testutil/certstest":    "it imports the root package",
	"internal/testutil/filemode":     "it imports fsutil, and no other helper checks permissions",
	"internal/testutil/fuzz":         "in bubble it would reach a user's tests, and golden would add the flag -update",
	"internal/testutil/golden":       "it defines the flag -update, which only the tests with golden files should have",
	"internal/testutil/kubeapi":      "the tests of internal/pod and the matrix share it; no other helper fakes an API",
	"internal/testutil/leasetest":    "it imports raftstore/lease, whose tests use the other helpers",
	"internal/testutil/topologytest": "it imports internal/topology, and the tests of fsm and rebalance use it",
	"replica/internal/enginetest":    "the tests of the parts of replication use it, so it must not import replication",

	"replica/internal/replication/replicationtest": "it imports replication, which enginetest must not",
}

func TestPackages_AreNotSmallWithoutAReason(t *testing.T) {
	t.Parallel()
	for _, violation := range checkPackageSizes(t, os.DirFS("."), smallPackages) {
		t.Error(violation)
	}
}

func TestPackages_SizeCheckCatchesEachKindOfViolation(t *testing.T) {
	t.Parallel()
	code := func(lines int) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte("package p; var v int" + strings.Repeat("\n", lines))}
	}
	tree := fstest.MapFS{
		"cache/a.go":       code(1), // public
		"examples/kv/a.go": code(1),
		"enough/a.go":      code(minPackageLines - 1),
		"enough/doc.go":    {Data: []byte("package p\n")},
		"excused/a.go":     code(1),
		"grown/a.go":       code(minPackageLines),
		"small/a.go":       code(minPackageLines - 1),
		"small/a_test.go":  code(minPackageLines),
		"tests/doc.go":     {Data: []byte("package p\n")},
		"unexplained/a.go": code(1),
	}
	reasons := map[string]string{"excused": "a reason", "grown": "a reason", "removed": "a reason", "unexplained": ""}
	var got []string
	for _, violation := range checkPackageSizes(t, tree, reasons) {
		got = append(got, strings.Fields(violation)[0])
	}
	if want := []string{"grown", "removed", "small", "unexplained"}; !slices.Equal(got, want) {
		t.Errorf("got violations for %q, want %q", got, want)
	}
}

// checkPackageSizes returns the violations in a source tree. Each starts with the directory of its package.
func checkPackageSizes(t *testing.T, tree fs.FS, reasons map[string]string) (violations []string) {
	t.Helper()
	const otherModules = "adapters/...  bench/...  examples/..."
	report := func(format string, args ...any) { violations = append(violations, fmt.Sprintf(format, args...)) }
	isSmall := make(map[string]bool)
	for name := range parseNonTestFiles(t, tree) {
		dir := path.Dir(name)
		if _, isKnown := isSmall[dir]; isKnown || isPublic(path.Join(modulePath, dir)) || isListed(dir, otherModules) {
			continue
		}
		lines := countPackageLines(t, tree, dir)
		isSmall[dir] = lines < minPackageLines
		if isSmall[dir] && reasons[dir] == "" {
			report("%s has only %d lines: merge it into the package where a reader would look for it, "+
				"or say in smallPackages why the layers keep it apart", dir, lines)
		}
	}
	for dir := range reasons {
		if !isSmall[dir] {
			report("%s is not a small package: remove it from smallPackages", dir)
		}
	}
	slices.Sort(violations)
	return violations
}

// countPackageLines returns the lines of the Go files in a directory, for all platforms and without tests.
func countPackageLines(t *testing.T, tree fs.FS, dir string) (lines int) {
	t.Helper()
	names, err := fs.Glob(tree, path.Join(dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		source, err := fs.ReadFile(tree, name)
		if err != nil {
			t.Fatal(err)
		}
		lines += strings.Count(string(source), "\n")
	}
	return lines
}
