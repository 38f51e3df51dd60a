package repotest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

// unrelatedTags lists the fields whose JSON key may differ from their name, with the reason.
var unrelatedTags = map[string]string{
	"NodeID n": "memberlist limits a node's metadata to 512 bytes",
	"Raft r":   "the same",
	"HTTP h":   "the same",
	"Build b":  "the same",

	"HasLoopbackServer l": "the same",
}

// A tag keeps a format stable when its field is renamed, and then misleads the reader of a log or a file. So a key
// must have the words of its field's name. It may add a unit or a qualifier: HealAfter can be "heal_after_seconds".
func TestJSONTags_NameTheirFields(t *testing.T) {
	t.Parallel()
	unused := maps.Clone(unrelatedTags)
	files := token.NewFileSet()
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch path = filepath.ToSlash(path); {
		case err != nil:
			return err
		case path == "examples", path == "bench", path == "bin", path == "internal/lab", entry.Name() == "testdata":
			return fs.SkipDir // They define no format of the library.
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for node := range ast.Preorder(file) {
			field, ok := node.(*ast.Field)
			if !ok || field.Tag == nil || len(field.Names) == 0 {
				continue
			}
			name := field.Names[0].Name
			key, _, _ := strings.Cut(reflect.StructTag(strings.Trim(field.Tag.Value, "`")).Get("json"), ",")
			delete(unused, name+" "+key)
			if key != "" && key != "-" && !hasWordsOf(key, name) && unrelatedTags[name+" "+key] == "" {
				t.Errorf("%s: the field %s has the key %q: rename one of them", files.Position(field.Pos()), name, key)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for exception := range unused {
		t.Errorf("no field needs the exception %q", exception)
	}
}

var nameWord = regexp.MustCompile(`[A-Z]+[a-z0-9]*`)

// hasWordsOf reports whether a JSON key has every word of a Go name, in the singular or the plural.
func hasWordsOf(key, name string) bool {
	key = strings.ToLower(strings.ReplaceAll(key, "_", ""))
	for _, word := range nameWord.FindAllString(name, -1) {
		if !strings.Contains(key, strings.TrimSuffix(strings.ToLower(word), "s")) {
			return false
		}
	}
	return true
}
