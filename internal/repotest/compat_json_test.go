package repotest

import (
	"cmp"
	"go/ast"
	"go/types"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// A jsonObject is a set of fields that the docs show together.
type jsonObject struct {
	name string // "" for an example in the text
	keys []string
}

// shapes has the JSON keys of each type and each function, by a name such as "example.com/http.Status".
type shapes map[string][]string

// jsonBreaks returns the documented JSON fields that the code has lost.
func jsonBreaks(t *testing.T, docs userDocs, old, current *tree) (breaks []breakage) {
	t.Helper()
	objects := describedObjects(docs.openAPI)
	requireShown(t, len(objects), "objects in openapi.yaml")
	for _, line := range submatches(`(?m)(\{"\w+": ?.*)`, docs.text) {
		objects = append(objects, jsonObject{keys: submatches(`"(\w+)":`, line)})
	}
	had, has := findShapes(old.source), findShapes(current.source)
	for _, object := range objects {
		for _, b := range lostFields(object, had, has) {
			if !slices.ContainsFunc(breaks, func(other breakage) bool { return slices.Equal(b.names, other.names) }) {
				breaks = append(breaks, b)
			}
		}
	}
	return breaks
}

// lostFields compares the code that implemented an object with its successor. Many objects have a field such as "id",
// so it is not enough that a key still exists somewhere.
func lostFields(object jsonObject, old, current shapes) (breaks []breakage) {
	for keys := object.keys; ; { // For example, a function adds a key to the fields of a type.
		owners := old.closestTo(keys)
		if len(owners) == 0 {
			return breaks // The other keys are untagged fields, which apidiff covers, or belong to another program.
		}
		rest := keys
		for _, owner := range owners {
			for _, key := range lostKeys(owner, without(keys, without(keys, old[owner])), old, current) {
				breaks = append(breaks, breakage{
					names:  without([]string{key, object.name}, []string{""}),
					reason: "this JSON field was in " + strings.TrimPrefix(owner, path.Dir(modulePath)+"/"),
				})
			}
			rest = without(rest, old[owner])
		}
		keys = rest
	}
}

// closestTo returns the shapes that have the most of the keys, and among those the fewest others.
func (s shapes) closestTo(keys []string) (names []string) {
	best := []int{len(keys), 0}
	for _, name := range slices.Sorted(maps.Keys(s)) {
		distance := []int{len(without(keys, s[name])), len(s[name])}
		switch order := slices.Compare(distance, best); {
		case order < 0:
			best, names = distance, []string{name}
		case order == 0 && distance[0] < len(keys):
			names = append(names, name)
		}
	}
	return names
}

// lostKeys returns those keys of an old shape that its successor lacks. The successor is the shape itself, or else one
// with its name in another package, or else whichever has the most of the keys.
func lostKeys(owner string, keys []string, old, current shapes) []string {
	var namesakes, all []string
	lost := without(keys, current[owner])
	for _, name := range slices.Sorted(maps.Keys(current)) {
		all = append(all, name)
		if old[name] != nil {
			continue
		}
		if strings.EqualFold(path.Ext(name), path.Ext(owner)) {
			namesakes = append(namesakes, name)
		}
		if len(without(current[name], old[owner])) == 0 { // It is a part of the old shape, such as a new helper.
			lost = without(lost, current[name])
		}
	}
	if current[owner] != nil {
		return lost
	}
	if namesakes != nil {
		all = namesakes
	}
	for _, name := range all {
		if missing := without(keys, current[name]); len(missing) < len(lost) {
			lost = missing
		}
	}
	return lost
}

// findShapes collects the json tags of types, and also the constant keys of maps in functions. A shape includes those
// of the types that it embeds.
func findShapes(source []sourceFile) shapes {
	own, embeds := make(shapes), make(map[string][]string)
	for _, file := range source {
		for name, declaration := range namedDeclarations(file.File) {
			name = file.pkg + "." + name
			for node := range ast.Preorder(declaration) {
				own[name] = append(own[name], jsonKey(node))
				if structure, ok := node.(*ast.StructType); ok {
					embeds[name] = append(embeds[name], embeddedTypes(file, structure)...)
				}
			}
			own[name] = without(sortedSet(own[name]), []string{"", "-"})
		}
	}
	all := make(shapes)
	for name := range own {
		parts := []string{name}
		for i := 0; i < len(parts); i++ {
			all[name] = sortedSet(slices.Concat(all[name], own[parts[i]]))
			parts = append(parts, without(embeds[parts[i]], parts)...)
		}
	}
	maps.DeleteFunc(all, func(_ string, keys []string) bool { return len(keys) == 0 })
	return all
}

// namedDeclarations returns the types and functions of a file. A method has a name such as "Type.Method".
func namedDeclarations(file *ast.File) map[string]ast.Node {
	named := make(map[string]ast.Node)
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.TypeSpec:
			named[node.Name.Name] = node
		case *ast.FuncDecl:
			name := node.Name.Name
			if node.Recv != nil {
				name = typeName(node.Recv.List[0].Type) + "." + name
			}
			named[name] = node
		default:
			return true
		}
		return false
	})
	return named
}

// typeName returns the name of a type without its star and its type arguments.
func typeName(typ ast.Expr) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(typ), "*"), "[")
	return name
}

// embeddedTypes returns the names of the shapes that a struct embeds without a tag.
func embeddedTypes(file sourceFile, structure *ast.StructType) (names []string) {
	for _, field := range structure.Fields.List {
		if field.Names != nil || field.Tag != nil {
			continue
		}
		qualifier, name, isImported := strings.Cut(typeName(field.Type), ".")
		if !isImported {
			names = append(names, file.pkg+"."+qualifier)
			continue
		}
		for _, spec := range file.Imports {
			pkg := stringValue(spec.Path)
			if cmp.Or(spec.Name, ast.NewIdent(path.Base(pkg))).Name == qualifier {
				names = append(names, pkg+"."+name)
			}
		}
	}
	return names
}

// jsonKey returns the key of a tagged field, of an element of a map literal, or of m["key"]. Otherwise it returns "".
func jsonKey(node ast.Node) string {
	switch node := node.(type) {
	case *ast.Field:
		key, _, _ := strings.Cut(reflect.StructTag(stringValue(node.Tag)).Get("json"), ",")
		return key
	case *ast.KeyValueExpr:
		return stringValue(node.Key)
	case *ast.IndexExpr:
		return stringValue(node.Index)
	}
	return ""
}

func TestCompat_FindsLostJSONFields(t *testing.T) {
	t.Parallel()
	const (
		id, zone = "ID int `json:\"id\"`;", "Zone int `json:\"zone,omitempty\"`;"
		other    = "\ntype other struct{" + id + zone + "N int `json:\"n\"`}"
		node     = "type node struct{" + id + zone + "}"
		serve    = `func serve() { m := map[string]int{"id": 1}; m["zone"] = 2 }`
	)
	for _, tc := range []struct {
		name, old, current string
		want               []string
	}{
		{"unchanged", node, node, nil},
		{"moved", node, "type moved struct{" + id + zone + "}", nil},
		{"embedded", node, "type node struct{" + id + "*place}; type place struct{" + zone + "}", nil},
		{"a map becomes a type", serve, "func serve() {}; " + node, nil},
		{"divided", serve, `func serve() { m["id"] = 1 }; func add() { m["zone"] = 2 }`, nil},
		{"removed", node + other, "type node struct{" + id + "}" + other, []string{"zone in Node"}},
		{"moved and removed", node, "type moved struct{" + id + "}", []string{"zone in Node"}},
		{"exported and removed", node + other, "type Node struct{" + id + "}" + other, []string{"zone in Node"}},
		{"hidden", node, "type node struct{" + id + "Zone int `json:\"-\"`}", []string{"zone in Node"}},
		{"only in a comment", node, "type node struct{" + id + "} // " + zone, []string{"zone in Node"}},
		{"removed from a map", serve + other, `func serve() { m["zone"] = 2 }` + other, []string{"id in Node"}},
		{"removed from another object", node + other, node + "\ntype other struct{" + id + "}", nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			old, current := findShapes(sourceOf(t, tc.old)), findShapes(sourceOf(t, tc.current))
			expectBreaks(t, lostFields(jsonObject{"Node", []string{"id", "zone"}}, old, current), tc.want...)
		})
	}
}
