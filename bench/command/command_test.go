package command

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func TestProgram_ExitStatusAndOutput(t *testing.T) {
	measure := Command{Name: "measure", Setup: func(flags Flags) Run {
		value := flags.Float64("value", 1, "")
		flags.AtLeast("value", -1)
		return func(_ context.Context, env *Env) error {
			env.Report.Add("system", report.Metric{Name: "latency"}.AtMost(2), *value)
			if *value < 0 {
				return errors.New("negative value")
			}
			return nil
		}
	}}
	path := filepath.Join(t.TempDir(), "result.json")
	for args, want := range map[string]struct {
		status int
		output string
	}{
		"":                         {0, "| met"},
		"-help":                    {0, "Measurements:\n  measure"},
		"-rounds 2 measure":        {exitUsage, "Usage"},
		"-baseline absent measure": {exitFailed, "unknown commit"},
		"other":                    {exitUsage, "use one of measure"},
		"measure extra":            {exitUsage, "unexpected argument"},
		"measure -o " + path:       {0, "| met"},
		"measure -value 3":         {0, "MISSED"},
		"measure -value 3 -check":  {exitFailed, "latency is 3, want ≤ 2"},
		"-check measure -value 3":  {exitFailed, "MISSED"},
		"-check":                   {0, "| met"},
		"measure -value -1":        {exitFailed, "negative value"},
	} {
		var output strings.Builder
		p := program{groups: []Group{{"Measurements", []Command{measure}}}, stdout: &output, stderr: &output}
		status := p.run(t.Context(), strings.Fields(args))
		if status != want.status || !strings.Contains(output.String(), want.output) {
			t.Errorf("%q: status %d, want %v; output:\n%s", args, status, want, &output)
		}
	}
	if saved, err := report.Load(path); err != nil || saved.Find("system", "latency") == nil {
		t.Errorf("saved %v, %v", saved, err)
	}
}

func TestProgram_SavesNoReportOfRefusedInput(t *testing.T) {
	refuse := Command{Name: "refuse", Setup: func(Flags) Run {
		return func(context.Context, *Env) error { return errors.New("the input is invalid") }
	}}
	var output strings.Builder
	p := program{groups: []Group{{"Measurements", []Command{refuse}}}, stdout: &output, stderr: &output}
	path := filepath.Join(t.TempDir(), "result.json")
	status := p.run(t.Context(), []string{"-o", path})
	if _, err := report.Load(path); err == nil || status != exitFailed || output.String() != "the input is invalid\n" {
		t.Errorf("status %d and output %q; loading the report returns %v", status, &output, err)
	}
}

func TestFlags_MixWithArguments(t *testing.T) {
	paint := Command{Name: "paint", Setup: func(flags Flags) Run {
		coats := flags.Int("coats", 1, "")
		var walls []string
		flags.Arguments(func(wall string) error {
			if wall == "sky" {
				return errors.New("that is no wall")
			}
			walls = append(walls, wall)
			return nil
		})
		return func(_ context.Context, env *Env) error {
			env.Report.Note("painted %v %d", walls, *coats)
			return nil
		}
	}}
	for args, want := range map[string]string{
		"":                   "painted [] 1",
		"-coats 2 east west": "painted [east west] 2",
		"east -coats 2 west": "painted [east west] 2",
		"east west -coats 0": "-coats is 0",
		"east -color red":    "not defined: -color",
		"east sky -coats 2":  "that is no wall",
	} {
		var output strings.Builder
		p := program{groups: []Group{{"Measurements", []Command{paint}}}, stdout: &output, stderr: &output}
		status := p.run(t.Context(), strings.Fields("paint "+args))
		if (status == 0) != strings.HasPrefix(want, "painted") || !strings.Contains(output.String(), want) {
			t.Errorf("%q: status %d, want %q in the output:\n%s", args, status, want, &output)
		}
	}
}

func TestFlags_Validate(t *testing.T) {
	measure := Command{Name: "measure", Setup: func(flags Flags) Run {
		flags.Int("count", 3, "")
		flags.Int("optional", 0, "")
		flags.Int("nodes", 5, "")
		flags.AtLeast("nodes", 3)
		flags.Float64("rate", 0, "")
		flags.Duration("duration", time.Second, "")
		var colors, extras []string
		var sizes []int
		flags.Numbers(&sizes, "sizes", "1", "")
		List(flags, &colors, "colors", "red", "", []string{"red", "blue"}, strings.Clone)
		List(flags, &extras, "extras", "red", "", []string{"red"}, strings.Clone)
		flags.AtLeast("extras", 0)
		return func(_ context.Context, env *Env) error {
			env.Report.Note("chose %v %v %v", colors, extras, sizes)
			return nil
		}
	}}
	for args, want := range map[string]string{
		"-optional 0 -nodes 3":      "chose [red] [red]",
		"-colors blue,red -extras=": "chose [blue red] []",
		"-sizes 4,16":               "chose [red] [red] [4 16]",
		"-sizes 4,0":                `"0" is not a positive integer`,
		"-count 0":                  "-count is 0: use 1 or more",
		"-optional -1":              "-optional is -1: use 0 or more",
		"-nodes 2":                  "-nodes is 2: use 3 or more",
		"-rate -0.5":                "-rate is -0.5",
		"-duration 0":               "-duration is 0s",
		"-colors red,green":         "use one of red, blue",
		"-colors=":                  "use one of red, blue",
	} {
		var output strings.Builder
		p := program{groups: []Group{{"Measurements", []Command{measure}}}, stdout: &output, stderr: &output}
		status := p.run(t.Context(), strings.Fields("measure "+args))
		if (status == 0) != strings.HasPrefix(want, "chose") || !strings.Contains(output.String(), want) {
			t.Errorf("%q: status %d, want %q in the output:\n%s", args, status, want, &output)
		}
	}
}

// idleDeployment has one node, which never starts.
type idleDeployment struct {
	cluster.Deployment
	node *cluster.Node
}

func (d idleDeployment) Nodes() []*cluster.Node { return []*cluster.Node{d.node} }
func (d idleDeployment) Close()                 {}

func TestProgram_KeepsDataOnlyAfterFailedCheck(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	failure := errors.New("failure")
	for name, test := range map[string]struct {
		startErr, checkErr, runErr error
		latency                    float64
		wantLogs, wantData         bool
	}{
		"success":       {},
		"missed target": {latency: 3, wantLogs: true},
		"error":         {runErr: failure, wantLogs: true},
		"failed start":  {startErr: failure, wantLogs: true},
		"failed check":  {checkErr: failure, wantLogs: true, wantData: true},
	} {
		var node cluster.Node
		system := cluster.System{Name: "idle"}
		system.Start = func(_ context.Context, spec cluster.Spec) (cluster.Deployment, error) {
			node.Dir = filepath.Join(spec.Dir, "node-1")
			return idleDeployment{node: &node}, errors.Join(os.MkdirAll(node.DataPath(), 0o700), test.startErr)
		}
		run := func(ctx context.Context, env *Env) error {
			return env.With(ctx, system, cluster.Spec{}, func(_ context.Context, trial *Trial) error {
				trial.AddLimited("latency", "ms", 2, test.latency)
				trial.Check("safety", test.checkErr)
				return test.runErr
			})
		}
		env := &Env{Report: report.New(name), Logf: t.Logf}
		// Another test covers the error.
		_ = program{stdout: t.Output()}.execute(t.Context(), run, env, outputFlags{check: true})
		_, logsErr := os.Stat(node.Dir)
		_, dataErr := os.Stat(node.DataPath())
		if (logsErr == nil) != test.wantLogs || (dataErr == nil) != test.wantData {
			t.Errorf("%s: logs kept: %t, data kept: %t", name, logsErr == nil, dataErr == nil)
		}
	}
}

func TestRounds_ContinueAfterOneSystemFails(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	var started []string
	failing := func(name string) cluster.System {
		return cluster.System{Name: name, Start: func(context.Context, cluster.Spec) (cluster.Deployment, error) {
			started = append(started, name)
			return nil, errors.New("no server")
		}}
	}
	rounds := Rounds{Systems: []cluster.System{failing("a"), failing("b")}, count: 2}
	env := &Env{Report: report.New("test"), Logf: t.Logf}
	if err := rounds.Run(t.Context(), env, nil); err != nil {
		t.Fatal(err)
	}
	got := strings.Join(started, "")
	if got != "abab" || len(env.Report.Checks) != 4 || env.Report.FailedChecks() == nil {
		t.Errorf("started %q, with the checks %v", got, env.Report.Checks)
	}
}
