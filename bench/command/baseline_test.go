package command

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func writeFiles(t *testing.T, root string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
}

func TestBuildBaseline_UsesCurrentHarnessIfItCompiles(t *testing.T) {
	root := t.TempDir()
	run := func(args ...string) string {
		t.Helper()
		output, err := runTool(t.Context(), root, args...)
		if err != nil {
			t.Fatal(err)
		}
		return output
	}
	writeFiles(t, root, map[string]string{
		"go.mod":              "module library\ngo 1.26\n",
		"library.go":          `package library; const Version = "old"`,
		"internal/lab/lab.go": `package lab; const Version = "old"`,
		"bench/removed.go": `package main; import ("fmt"; "library"; "library/internal/lab")
			func main() { fmt.Println(library.Version, lab.Version) }`,
	})
	run("git", "init")
	t.Setenv("GIT_DIR", filepath.Join(root, ".git")) // cluster.Export would otherwise read the real checkout.
	run("git", "add", ".")
	run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--no-gpg-sign", "-m", "old")
	run("git", "rm", "bench/removed.go")
	writeFiles(t, root, map[string]string{
		"library.go":          `package library; const Version, Added = "new", "new"`,
		"internal/lab/lab.go": `package lab; const Version = "new"`,
	})
	env := &Env{Logf: t.Logf}
	for name, want := range map[string]string{"Version": "old new", "Added": "old old"} {
		writeFiles(t, root, map[string]string{
			"bench/main.go": `package main; import ("fmt"; "library"; "library/internal/lab")
				func main() { fmt.Println(library.` + name + `, lab.Version) }`,
		})
		env.Report = report.New("test")
		binary, err := buildBaseline(t.Context(), env, root, "HEAD", "bench")
		if err != nil {
			t.Fatal(err)
		}
		if got := run(binary); got != want {
			t.Errorf("with library.%s, the binary printed %q, want %q", name, got, want)
		}
		if noted := strings.Contains(env.Report.String(), "its own harness"); noted != (name == "Added") {
			t.Errorf("with library.%s, the report is:\n%s", name, env.Report)
		}
	}
	_, err := buildBaseline(t.Context(), env, root, "absent", "bench")
	if err == nil || !strings.Contains(err.Error(), `unknown commit "absent"`) {
		t.Errorf("error for an unknown commit: %v", err)
	}
}

func TestComparison_AlternatesAndToleratesMissedBaselineTarget(t *testing.T) {
	dir := t.TempDir()
	harness := func(latency, status int) string {
		return fmt.Sprintf(`#!/bin/sh
			basename "$0" >> "$(dirname "$0")/order"
			echo '{"series": [{"system": "s", "metric": "latency", "target": 2, "samples": [%d]}]}' > "$3"
			exit %d`, latency, status)
	}
	writeFiles(t, dir, map[string]string{
		"slow":  harness(4, exitFailed),
		"fast":  harness(1, 0),
		"empty": "#!/bin/sh\necho '{}' > \"$3\"",
		"crash": "#!/bin/sh\nexit 2",
	})
	compare := func(baseline, current string) (*report.Report, error) {
		env := &Env{Report: report.New("test"), Logf: t.Logf, dir: dir}
		c := comparison{commit: "abc", rounds: 2, args: []string{"measure"}}
		if err := c.alternate(t.Context(), env, filepath.Join(dir, baseline), filepath.Join(dir, current)); err != nil {
			return nil, err
		}
		return env.Report, env.Report.MissedTargets()
	}
	results, err := compare("slow", "fast")
	if err != nil {
		t.Fatal(err)
	}
	if order, _ := os.ReadFile(filepath.Join(dir, "order")); string(order) != "slow\nfast\nfast\nslow\n" {
		t.Errorf("order of the runs: %q", order)
	}
	path := filepath.Join(dir, "both.json")
	if err := results.Save(path); err != nil {
		t.Fatal(err)
	}
	saved, err := report.Load(path)
	if err != nil {
		t.Fatal(err)
	}
	if len(saved.Baseline.Series[0].Samples) != 2 || !strings.Contains(saved.String(), "| 0.25") {
		t.Errorf("want two baseline samples and the ratio 0.25:\n%s", saved)
	}
	for _, pair := range [][2]string{{"fast", "slow"}, {"empty", "fast"}, {"crash", "fast"}} {
		if _, err := compare(pair[0], pair[1]); err == nil {
			t.Errorf("baseline %s and current %s: no error", pair[0], pair[1])
		}
	}
}
