package cluster

import (
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// declarations match the ways in which the sources name a variable that they read.
var declarations = []*regexp.Regexp{
	regexp.MustCompile(`(?:Getenv|LookupEnv|[vV]ariable)\("(\w+)"\)`),
	regexp.MustCompile(`\{"([A-Z_]+)", "[\w.]+", into\(`), // the table of OptionsFromEnv
	regexp.MustCompile(`env:"(\w+)"`),                     // a flag of the CLI
	regexp.MustCompile(`(?:Switch|Variable) += "([A-Z_]+)"`),
}

// variablesOfSources returns the variables that the code outside of tests reads, each with one file that does.
func variablesOfSources(t *testing.T) map[string]string {
	root, err := Root()
	must(t, err)
	files, found := os.DirFS(root), make(map[string]string)
	must(t, fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && slices.Contains([]string{".git", "bin", "testdata"}, entry.Name()) {
			return fs.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		source, err := fs.ReadFile(files, path)
		for _, declaration := range declarations {
			for _, match := range declaration.FindAllSubmatch(source, -1) {
				found[string(match[1])] = path
			}
		}
		return err
	}))
	options, err := fs.ReadFile(files, "env.go")
	must(t, err)
	secrets := regexp.MustCompile(`isSecret := .*`).Find(options)
	for _, match := range regexp.MustCompile(`"(\w+)"`).FindAllSubmatch(secrets, -1) {
		found[string(match[1])+"_FILE"] = "env.go"
	}
	return found
}

func TestVariables_MatchTheSources(t *testing.T) {
	read := variablesOfSources(t)
	// These configure the tools and the harness, and no cluster.
	for _, name := range []string{"PATH", "GOTMPDIR", "MACHINETEST_RECORD", "CLUSTERKIT_LAB_ISOLATED", ServeVariable} {
		delete(read, name)
	}
	for _, name := range Variables() {
		if read[name] == "" {
			t.Errorf("no code reads %s: remove it from variables.txt", name)
		}
		delete(read, name)
	}
	for _, name := range slices.Sorted(maps.Keys(read)) {
		t.Errorf("%s reads %s, which test clusters would inherit: add it to variables.txt", read[name], name)
	}
}

func TestProcesses_InheritNoVariableOfTheUsersCluster(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs env and bash")
	}
	for _, name := range Variables() {
		t.Setenv(name, "of-the-user")
	}
	t.Setenv("GOGC", "123")
	t.Setenv("BENCH_MIN_LEASE", "50ms")
	t.Setenv("BENCH_ZONE", "overridden")

	p := &Process{Args: []string{"env"}, Log: filepath.Join(t.TempDir(), "log")}
	p.Setenv("ZONE", "a")
	must(t, p.Start())
	must(t, p.WaitExit(t.Context()))
	ofCommand, err := Command(t.Context(), "env").Output()
	must(t, err)
	root, err := Root()
	must(t, err)
	script := exec.CommandContext(t.Context(), "bash", "-ec", "source scripts/unset-variables.sh; env")
	script.Dir = root
	ofScript, err := script.Output()
	must(t, err)

	for _, test := range []struct {
		name, output string
		want         []string
	}{
		{"Process", p.Output(), []string{"GOGC=123", "MIN_LEASE=50ms", "ZONE=a"}},
		{"Command", string(ofCommand), []string{"GOGC=123", "MIN_LEASE=50ms"}},
		{"script", string(ofScript), []string{"GOGC=123"}},
	} {
		env := strings.Split(test.output, "\n")
		for _, entry := range env {
			if strings.HasSuffix(entry, "=of-the-user") {
				t.Errorf("%s: the process has inherited %s", test.name, entry)
			}
		}
		for _, entry := range test.want {
			if !slices.Contains(env, entry) {
				t.Errorf("%s: the process lacks %s", test.name, entry)
			}
		}
	}
}
