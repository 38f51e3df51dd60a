package repotest

import (
	"go/token"
	"go/types"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// publicPackagesOf returns the import paths of the public packages of a release. It reads that release's own list, so
// that a package is still compared after someone has removed it from publicPackages.
func publicPackagesOf(t *testing.T, dir string) (paths []string) {
	t.Helper()
	source := readText(t, filepath.Join(dir, "internal", "repotest", "exported_test.go"))
	list := regexp.MustCompile(`var publicPackages = [^}]*`).FindString(source)
	for _, suffix := range submatches(`"([^"]*)"`, list) {
		paths = append(paths, modulePath+suffix)
	}
	if len(paths) == 0 {
		t.Fatal("found no publicPackages in the last release")
	}
	adapters := workspace(filepath.Join(dir, "adapters")).command(t, "go", "list", "./...")
	isInternal := func(path string) bool { return strings.Contains(path, "/internal") }
	return append(paths, slices.DeleteFunc(strings.Fields(output(t, adapters)), isInternal)...)
}

// apiBreaks returns the incompatible changes of the public packages.
func apiBreaks(t *testing.T, old, current *tree, public []string) (breaks []breakage) {
	t.Helper()
	public = slices.DeleteFunc(slices.Clone(public), func(pkg string) bool {
		_, exists := current.packages[pkg]
		if !exists {
			breaks = append(breaks, broken(strings.TrimPrefix(pkg, modulePath+"/"), "the package is gone"))
		}
		return !exists
	})
	flatten := func(tr *tree) *flatAPI {
		imports := exportImporter(token.NewFileSet(), tr.packages)
		var packages []*types.Package
		for _, path := range public {
			pkg, err := imports.Import(path)
			if err != nil {
				t.Fatal(err)
			}
			packages = append(packages, pkg)
		}
		return flattenAPI(packages)
	}
	return append(breaks, runAPIDiff(t, flatten(old), flatten(current), old.workspace, current.workspace)...)
}

// runAPIDiff compares two APIs. Each workspace must have the modules that its API imports.
func runAPIDiff(t *testing.T, old, current *flatAPI, oldWorkspace, currentWorkspace workspace) (breaks []breakage) {
	t.Helper()
	for w, api := range map[workspace]*flatAPI{oldWorkspace: old, currentWorkspace: current} {
		if err := os.WriteFile(filepath.Join(string(w), "api.go"), []byte(api.source()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	apidiff := buildProgram(t, workspace("internal/tools"), "golang.org/x/exp/cmd/apidiff")
	oldData := filepath.Join(t.TempDir(), "old")
	output(t, oldWorkspace.command(t, apidiff, "-w", oldData, "."))
	for line := range strings.Lines(output(t, currentWorkspace.command(t, apidiff, "-incompatible", oldData, "."))) {
		// A line is, for example, "- (*T[V]).Get: removed", or "- T.Get, method set of *T: removed".
		line = old.unflatten(strings.TrimPrefix(strings.TrimSpace(line), "- "))
		name, change, _ := strings.Cut(current.unflatten(line), ": ")
		name = regexp.MustCompile(`\[[^]]*\]|[(*)]`).ReplaceAllString(name, "")
		if method, receiver, ok := strings.Cut(name, ", method set of "); ok {
			name = receiver + path.Ext(method)
		}
		if !slices.ContainsFunc(breaks, func(b breakage) bool { return b.names[0] == name }) {
			breaks = append(breaks, broken(name, "apidiff reports: "+change))
		}
	}
	return breaks
}

func TestCompat_APIDiffSeesThroughAliases(t *testing.T) {
	t.Parallel()
	const impl = modulePath + "/internal/impl"
	old := checkPackages(t, impl, `package impl
		type Moved struct{ A int }
		type Node struct{ ID, Zone string; Load load; hidden int }
		type load struct{ Keys int }
		func (n *Node) Up() bool
		func (n *Node) Down() bool
		type Table[V any] struct{}
		func (t *Table[V]) Get() V { panic(0) }
		func (t *Table[V]) Set(V) {}
		func (t *Table[V]) Map[W any](func(V) W) W { panic(0) }`,
		`type Moved = impl.Moved
		type Node = impl.Node
		type Table[V any] = impl.Table[V]
		type Hidden struct{ A, B int }
		type Store interface{ Load() }
		const Version, Limit = "0.1.0", 1
		func Use(Moved)
		func Gone()`)
	current := checkPackages(t, impl+"2", `package impl
		type Renamed struct{ A, Added int }
		type Node struct{ ID string; Load usage }
		type usage struct{ Keys string }
		func (n *Node) Up() bool
		type Table[T any] struct{}
		func (t *Table[T]) Get() T { panic(0) }
		func (t *Table[T]) Map[W comparable](func(T) W) W { panic(0) }
		type Hidden struct{ A int; embedded }
		type embedded struct{ B int }`,
		`type Moved = impl.Renamed
		type Node = impl.Node
		type Table[V any] = impl.Table[V]
		type Hidden = impl.Hidden
		type Store interface{ Load(); Save() }
		const Version, Limit = "0.2.0", 2
		func Use(Moved)
		func Added()`)
	expectBreaks(t, runAPIDiff(t, old, current, newWorkspace(t), newWorkspace(t)),
		"clusterkit.Gone", "clusterkit.Limit", "clusterkit.Node.Down", "clusterkit.Node.Zone", "clusterkit.Store.Save",
		"clusterkit.Table.Map", "clusterkit.Table.Set", "impl.load.Keys")
}

// checkPackages returns the API of a root package that imports one internal package.
func checkPackages(t *testing.T, implPath, implSource, rootDeclarations string) *flatAPI {
	t.Helper()
	var last onePackage
	for _, p := range [][2]string{
		{implPath, implSource},
		{modulePath, "package clusterkit; import impl \"" + implPath + "\"\n" + rootDeclarations},
	} {
		fset := token.NewFileSet()
		config := types.Config{Importer: last, IgnoreFuncBodies: true}
		pkg, err := config.Check(p[0], fset, parseFiles(t, fset, p[1]), nil)
		if err != nil {
			t.Fatal(err)
		}
		last = onePackage{pkg}
	}
	return flattenAPI([]*types.Package{last.Package})
}

// onePackage is an importer that knows only this package.
type onePackage struct{ *types.Package }

func (p onePackage) Import(string) (*types.Package, error) { return p.Package, nil }

// expectBreaks compares the names of breaks with want, which is sorted.
func expectBreaks(t *testing.T, breaks []breakage, want ...string) {
	t.Helper()
	var got []string
	for _, b := range breaks {
		got = append(got, strings.Join(b.names, " in "))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got the breaks %q, want %q", got, want)
	}
}
