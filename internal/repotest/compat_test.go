package repotest

// The files compat_*_test.go compare this tree with the last release, which they take from git.

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Whatever a user of the last release could rely on must still work, unless the changelog has its upgrade step.
// The test is not parallel, because it sets environment variables.
func TestCompat_BreaksHaveUpgradeSteps(t *testing.T) {
	release := cluster.LastRelease()
	oldDir := t.TempDir()
	if err := cluster.Export(t.Context(), release.Commit, oldDir); err != nil {
		t.Fatal(err)
	}
	newDir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	public := publicPackagesOf(t, oldDir)
	old, current := loadTree(t, oldDir, public), loadTree(t, newDir, public)
	docs := readUserDocs(t, old)
	steps := parseUpgradeSteps(readText(t, "CHANGELOG.md"), clusterkit.Version)

	check := func(kind string, find func(t *testing.T) []breakage) {
		t.Run(kind, func(t *testing.T) {
			for _, b := range find(t) {
				if err := b.checkAnnounced(steps, release.Version, clusterkit.Version); err != nil {
					t.Error(err)
				}
			}
		})
	}
	api := apiBreaks(t, old, current, public)
	check("api", func(*testing.T) []breakage { return api })
	check("examples", func(t *testing.T) []breakage { return exampleBreaks(t, old, current, api) })
	check("variables", func(t *testing.T) []breakage { return variableBreaks(t, docs, old, current) })
	check("cli", func(*testing.T) []breakage { return commandBreaks(old.help, current.help) })
	check("endpoints", func(t *testing.T) []breakage { return endpointBreaks(t, docs) })
	check("json", func(t *testing.T) []breakage { return jsonBreaks(t, docs, old, current) })
	check("metrics", func(t *testing.T) []breakage { return metricBreaks(t, docs, current) })
}

// A tree is one version of the repository.
type tree struct {
	dir       string
	workspace workspace                // has the library and the adapters
	packages  map[string]listedPackage // the public packages, the CLI, and all that they import
	source    []sourceFile             // our own files in those packages
	help      map[string]string        // the output of --help by command, such as "clusterkit table put"
}

// loadTree compiles the CLI and those of the public packages that exist in dir.
func loadTree(t *testing.T, dir string, public []string) *tree {
	t.Helper()
	const cli = modulePath + "/cmd/clusterkit"
	w := newWorkspace(t, dir, filepath.Join(dir, "adapters"))
	args := []string{"list", "-deps", "-export", listedFields, cli}
	for _, path := range public {
		if files, _ := filepath.Glob(filepath.Join(dir, strings.TrimPrefix(path, modulePath), "*.go")); files != nil {
			args = append(args, path)
		}
	}
	packages := decodePackages(t, w.command(t, "go", args...))
	return &tree{
		dir: dir, workspace: w, packages: packages,
		source: parseSource(t, packages),
		help:   readHelp(t, buildProgram(t, w, cli), "clusterkit"),
	}
}

// userDocs is what a release has shown to its users.
type userDocs struct {
	text    string // the manual, the README, the CLI's help, the monitoring files, and the public doc comments
	openAPI string
}

func readUserDocs(t *testing.T, release *tree) userDocs {
	t.Helper()
	var texts []string
	for _, pattern := range []string{
		"README.md", "docs/*.md", "deploy/monitoring/*.json", "deploy/monitoring/alerts.yml",
	} {
		files, err := filepath.Glob(filepath.Join(release.dir, pattern))
		if err != nil || len(files) == 0 {
			t.Fatalf("the last release has no file %s, error: %v", pattern, err)
		}
		for _, file := range files {
			texts = append(texts, readText(t, file))
		}
	}
	for _, help := range release.help {
		texts = append(texts, help)
	}
	for _, file := range release.source {
		if isPublic(file.pkg) {
			texts = append(texts, exportedDocs(file.File)...)
		}
	}
	openAPI := readText(t, filepath.Join(release.dir, "http", "openapi.yaml"))
	return userDocs{text: strings.Join(texts, "\n"), openAPI: openAPI}
}

// A workspace is a directory in which the go command runs. It uses the versions that the modules there require, and
// never looks for newer ones.
type workspace string

// newWorkspace returns a temporary directory with an empty module, and a go.work that joins it with other modules.
func newWorkspace(t *testing.T, modules ...string) workspace {
	t.Helper()
	w := workspace(t.TempDir())
	output(t, w.command(t, "go", "mod", "init", "workspace"))
	output(t, w.command(t, "go", slices.Concat([]string{"work", "init", "."}, modules)...))
	return w
}

func (w workspace) command(t *testing.T, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = string(w)
	// With -trimpath, the temporary directories of all runs share the build cache.
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0", "GOWORK=", "GOFLAGS=-mod=readonly -trimpath -buildvcs=false")
	return cmd
}

// buildProgram compiles a main package, and returns the path of the program.
func buildProgram(t *testing.T, w workspace, pkg string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "program.exe") // Windows needs the suffix, and other systems ignore it.
	output(t, w.command(t, "go", "build", "-ldflags=-s -w", "-o", program, pkg))
	return program
}

// output runs a command that must succeed, and returns its standard output.
func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	return string(out)
}
