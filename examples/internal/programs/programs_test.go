package programs

import (
	"go/build"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// examplesDir is the root of the module of the examples.
const examplesDir = "../.."

// examplesModule is the path of that module.
const examplesModule = "github.com/skshohagmiah/clusterkit/examples"

// program is a small example, and an HTTP request that uses its node. The method is empty if it speaks no plain HTTP.
type program struct {
	name   string
	method string
	path   string
}

var programs = []program{
	{"sessions", "POST", "/login?user=ann"},
	{"queue", "POST", "/mail?work=a"},
	{"scores", "POST", "/rooms/lobby/points"},
	{"ingester", "GET", "/total/acme/"},
	{"scheduler", "PUT", "/jobs/report?every=1h"},
	{"webhooks", "POST", "/accounts?email=ann@example.com&url=https://example.com&token=0123456789abcdef"},
	{"chat", "", ""},
	{"kv", "PUT", "/color"},
	{"files", "PUT", "/files/empty"},
	{"cache", "GET", "/reports/sales"},
	{"grpc", "", ""},
}

// A command without a README is a small program. It must be in the list above, and need no other file of the examples,
// except for the generated code in its subdirectories.
func TestPrograms_AreOneFile(t *testing.T) {
	t.Parallel()
	mains, err := filepath.Glob(filepath.Join(examplesDir, "*", "main.go"))
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, file := range mains {
		dir := filepath.Dir(file)
		if _, err := os.Stat(filepath.Join(dir, "README.md")); err == nil {
			continue
		}
		found++
		name := filepath.Base(dir)
		if !slices.ContainsFunc(programs, func(p program) bool { return p.name == name }) {
			t.Errorf("%s is not in the list of programs: add it", name)
		}
		pkg, err := build.ImportDir(dir, 0)
		if err != nil {
			t.Fatal(err)
		}
		if len(pkg.GoFiles) != 1 {
			t.Errorf("%s has the files %v, want only main.go", name, pkg.GoFiles)
		}
		for _, path := range pkg.Imports {
			if strings.HasPrefix(path, examplesModule+"/"+name+"/") {
				continue // buildCopies takes only generated code from there.
			}
			if strings.Contains(path, "/clusterkit/examples") || strings.Contains(path, "/internal") {
				t.Errorf("%s imports %s, so a copy of its file does not build", name, path)
			}
		}
	}
	if found != len(programs) {
		t.Errorf("found %d small programs, want %d", found, len(programs))
	}
}
