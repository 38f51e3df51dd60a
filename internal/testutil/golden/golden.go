// Package golden compares the output of a test with a committed file. It defines the test flag -update.
package golden

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the golden files, and create the missing ones of versioned formats")

// frozenPath matches a path below testdata that starts with a version, such as v7.golden and log/v13/split, or ends
// with one, such as identity-12.json. It also matches the fixtures of releases, and the hashes of keys.
var frozenPath = regexp.MustCompile(
	`(^|/)testdata/((.+/)?v\d+[-./].*|[^/]*(-|_v|version)\d+\.\w+|releases/.+|vectors\.json)$`)

// IsFrozen reports whether the name of a file marks it as a sample of a stored or transmitted format.
// A test in internal/repotest fails if a release has such a file, and it changes or disappears.
func IsFrozen(path string) bool { return frozenPath.MatchString(filepath.ToSlash(path)) }

// Check fails the test unless the file at path contains got. With -update, it writes the file first.
// Use it for output that may change, and Format for output that must not.
func Check(t testing.TB, path string, got []byte) {
	t.Helper()
	if IsFrozen(path) {
		t.Fatalf("%s has the name of a versioned format, which -update must not rewrite: use golden.Format", path)
	}
	if *update {
		write(t, path, got)
	}
	if !bytes.Equal(got, read(t, path)) {
		t.Errorf("the output differs from %s: if that is intended, run the test with -update. It is now:\n%s",
			path, got)
	}
}

// Format fails the test unless the file at path contains got, which is a sample of a versioned format. It returns
// the content of the file. With -update, it creates a missing file, but never changes an existing one.
func Format(t testing.TB, path string, got []byte) []byte {
	t.Helper()
	if !IsFrozen(path) {
		t.Fatalf("%s lacks a version, so a release would not freeze it: name it like testdata/v1-frames.golden", path)
	}
	if _, err := os.Stat(path); *update && errors.Is(err, fs.ErrNotExist) {
		write(t, path, got)
	}
	want := read(t, path)
	if !bytes.Equal(got, want) {
		t.Errorf("the format differs from %s: a released format must not change, so add a new version "+
			"(see .github/CONTRIBUTING.md). It is now:\n%s", path, got)
	}
	return want
}

// Binary is like Format for binary messages. The file has one message on each line, in hexadecimal.
func Binary(t testing.TB, path string, messages ...[]byte) {
	t.Helper()
	var lines []byte
	for _, message := range messages {
		lines = fmt.Appendf(lines, "%x\n", message)
	}
	Format(t, path, lines)
}

// JSON is like Format for the JSON form of sample. It also checks that the file decodes to sample.
func JSON[T any](t testing.TB, path string, sample T) {
	t.Helper()
	encoded, err := json.MarshalIndent(sample, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	var decoded T
	err = json.Unmarshal(Format(t, path, append(encoded, '\n')), &decoded)
	if err != nil || !reflect.DeepEqual(decoded, sample) {
		t.Errorf("%s decodes to %+v, %v; want %+v", path, decoded, err, sample)
	}
}

// Constants is like Format for the values of the constants in a Go source file whose names start with one of the
// prefixes. It makes a test fail if a kind of message is added, removed or renumbered. The constants must not depend
// on other files.
func Constants(t testing.TB, path, source string, prefixes ...string) {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, source, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	// The rest of the package and its imports are missing, which causes errors only in other declarations.
	config := types.Config{IgnoreFuncBodies: true, Error: func(error) {}}
	checked, _ := config.Check("", positions, []*ast.File{file}, nil)
	var lines []byte
	for _, prefix := range prefixes {
		before := len(lines)
		for _, name := range checked.Scope().Names() {
			constant, ok := checked.Scope().Lookup(name).(*types.Const)
			if ok && strings.HasPrefix(name, prefix) {
				lines = fmt.Appendf(lines, "%s = %s\n", name, constant.Val().ExactString())
			}
		}
		if len(lines) == before {
			t.Fatalf("%s has no constant that starts with %q", source, prefix)
		}
	}
	if bytes.Contains(lines, []byte("= unknown\n")) {
		t.Fatalf("a constant in %s depends on another file:\n%s", source, lines)
	}
	Format(t, path, lines)
}

func read(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path) //#nosec G304 -- the test chooses the path
	if err != nil {
		t.Fatalf("%v: run the test with -update to create a missing golden file", err)
	}
	return data
}

func write(t testing.TB, path string, data []byte) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o750), os.WriteFile(path, data, 0o600)); err != nil {
		t.Fatal(err)
	}
}
