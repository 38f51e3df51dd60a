package storage

import (
	"os"
	"regexp"
	"runtime/debug"
	"testing"
)

func TestTestedPebble_IsTheVersionInGoMod(t *testing.T) {
	t.Parallel()
	goMod, err := os.ReadFile("../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	// A replace directive would be a second match.
	lines := regexp.MustCompile(regexp.QuoteMeta(pebbleModule)+` \S+`).FindAllString(string(goMod), -1)
	if len(lines) != 1 || lines[0] != pebbleModule+" "+TestedPebble {
		t.Errorf("go.mod has %q, but TestedPebble is %s: change both together", lines, TestedPebble)
	}
}

func TestUntestedPebble_DescribesTheCodeThatIsLinked(t *testing.T) {
	t.Parallel()
	pebble := func(version string, replacement *debug.Module) *debug.Module {
		return &debug.Module{Path: pebbleModule, Version: version, Replace: replacement}
	}
	firstMajor := &debug.Module{Path: "github.com/cockroachdb/pebble", Version: "v1.1.5"}
	fork := &debug.Module{Path: "example.com/pebble/v2", Version: TestedPebble}
	directory := &debug.Module{Path: "../pebble", Version: "(devel)"}
	for name, test := range map[string]struct {
		modules []*debug.Module
		want    string
	}{
		"the tested release":             {[]*debug.Module{pebble(TestedPebble, nil)}, ""},
		"another release":                {[]*debug.Module{pebble("v2.0.1", nil)}, "v2.0.1"},
		"also the first major version":   {[]*debug.Module{firstMajor, pebble(TestedPebble, nil)}, ""},
		"replaced by the tested release": {[]*debug.Module{pebble("v2.0.1", pebble(TestedPebble, nil))}, ""},
		"replaced by another release":    {[]*debug.Module{pebble(TestedPebble, pebble("v2.0.1", nil))}, "v2.0.1"},
		"replaced by a fork":             {[]*debug.Module{pebble(TestedPebble, fork)}, "from a fork"},
		"replaced by a directory":        {[]*debug.Module{pebble(TestedPebble, directory)}, "from a local directory"},
		"a directory in a go.work":       {[]*debug.Module{pebble("(devel)", nil)}, "from a local directory"},
		"no modules":                     {nil, ""},
		"no version":                     {[]*debug.Module{pebble("", nil)}, ""},
	} {
		if got := findUntestedPebble(test.modules); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
