package config

import (
	"regexp"
	"runtime/debug"
	"strings"
	"testing"
)

func TestNameBuild(t *testing.T) {
	t.Parallel()
	const pseudoVersion = "v0.0.0-20270109120000-5a8729d613c1"
	for _, test := range []struct{ version, modified, want string }{
		{"v1.4.0", "", "v1.4.0"}, // go install example.com/app@v1.4.0
		{"v1.4.0", "false", "v1.4.0"},
		{"v1.4.0+dirty", "true", "v1.4.0+dirty.0f"},
		{pseudoVersion, "false", pseudoVersion},
		{"(devel)", "false", "5a8729d613c1"},
		{"(devel)", "true", "5a8729d613c1+dirty.0f"},
		{"(devel)", "", "devel.0f"}, // no repository
		{"", "", "devel.0f"},        // go build main.go
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: test.version}}
		if test.modified != "" {
			info.Settings = []debug.BuildSetting{
				{Key: "vcs.revision", Value: "5a8729d613c102c0a074fbfe44ce8d451b207adb"},
				{Key: "vcs.modified", Value: test.modified},
			}
		}
		if got := nameBuild(info, ".0f"); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
	if got := nameBuild(nil, ""); got != "devel" {
		t.Errorf("without any information: got %q, want devel", got)
	}
}

func TestNew_ChecksTheBuild(t *testing.T) {
	t.Parallel()
	const refusal = `Options.Build ".*": use at most 128 printable bytes`
	for build, want := range map[string]string{
		"":                       `^devel\.[0-9a-f]{8}$`,
		`v2 "é" <b>`:             `^v2 "é" <b>$`,
		strings.Repeat("x", 128): `^x{128}$`,
		strings.Repeat("x", 129): refusal,
		"v2\n":                   refusal,
		"\x1b[2J":                refusal,
		"\xff":                   refusal,
	} {
		c, err := New(Options{NodeID: "a", HTTPAddr: "127.0.0.1:8080", Build: build})
		got := c.Build
		if err != nil {
			got = err.Error()
		}
		if !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%q: got %q, want %s", build, got, want)
		}
	}
}
