package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strings"
	"testing"
)

// sample is a public package and, after the line of dashes, an internal one.
const sample = `package p
import "` + modulePath + `/internal/inner"
type Aliased = inner.Aliased
type Options struct { Size int; Name string; private int }
type Store interface { Open(name string) error }
type Table[V any] struct{}
func (*Table[V]) Get(key string, options ...int) (v V, err error) { return }
func Leak() inner.Leaked { return inner.Leaked{} }
type Option func(*settings)
type settings struct { Retries int }
type Sealed interface { seal() }
const Limit = 10
var Default Options
----
package inner
type Aliased struct { Count uint8 }
func (Aliased) Len() int { return 0 }
type Leaked struct { Depth int16 }
type Unused struct { Width int32 }
`

type fixedImporter struct{ inner *types.Package }

func (i fixedImporter) Import(string) (*types.Package, error) { return i.inner, nil }

func describeSource(t *testing.T, source string) []string {
	t.Helper()
	check := func(path, text string, inner *types.Package) *types.Package {
		positions := token.NewFileSet()
		file, err := parser.ParseFile(positions, "", text, 0)
		if err != nil {
			t.Fatal(err)
		}
		config := types.Config{Importer: fixedImporter{inner}}
		checked, err := config.Check(modulePath+path, positions, []*ast.File{file}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return checked
	}
	public, internal, _ := strings.Cut(source, "----")
	return describe([]*types.Package{check("/p", public, check("/internal/inner", internal, nil))})
}

func TestDescribe_LosesALineOnlyForABreakingChange(t *testing.T) {
	t.Parallel()
	baseline := describeSource(t, sample)
	for _, change := range []struct {
		old, replacement string
		breaks           bool
	}{
		{"var Default Options", "", true},
		{"Limit = 10", "Limit = 11", true},
		{"Size int", "Size int64", true},
		{"Name string;", "", true},
		{"Name string;", "Name string `json:\"name\"`;", true},
		{"private int", "private []int", true}, // Options is no longer comparable.
		{"error }", "error; Close() }", true},
		{"options ...int", "options []int", true},
		{"Table[V any]", "Table[V comparable]", true},
		{"Count uint8", "Count uint16", true},
		{"(Aliased) Len", "(*Aliased) Len", true},
		{"Depth int16", "Height int16", true},

		{"const Limit", "func New() {}\nconst Limit", false},
		{"private int", "Extra bool", false},
		{"key string", "name string", false},
		{"(*Table[V]) Get(key string, options ...int) (v V", "(Table[T]) Get(key string, options ...int) (v T", false},
		{"Retries int", "Retries uint", false},
		{"seal()", "seal(int); other()", false},
		{"Width int32", "Width int64", false},
	} {
		if !strings.Contains(sample, change.old) {
			t.Fatalf("the sample lacks %q", change.old)
		}
		removed := subtract(baseline, describeSource(t, strings.Replace(sample, change.old, change.replacement, 1)))
		if (len(removed) > 0) != change.breaks {
			t.Errorf("%q to %q: lost %q, want breaks = %v", change.old, change.replacement, removed, change.breaks)
		}
	}
}
