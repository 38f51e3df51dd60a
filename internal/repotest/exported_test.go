package repotest

import (
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// publicPackages are the packages that programs import, by the path that follows modulePath.
var publicPackages = []string{
	"", "/cache", "/client", "/clustertest", "/http/api", "/ring", "/statefulset", "/store", "/topology", "/workload",
	"/replica", "/replica/lock", "/replica/statemachine", "/replica/statemachine/machinetest", "/replica/tableapi",
}

func isPublic(importPath string) bool {
	return slices.Contains(publicPackages, strings.TrimPrefix(importPath, modulePath))
}

// A program must not need a type of any other package, unless a public one has an alias for it. That is easy to miss,
// because the internal topology.Node looks like the public one in the source.
func TestAPI_NeedsNoInternalType(t *testing.T) {
	t.Parallel()
	imports := exportImporter(token.NewFileSet(), listPackages(t, "./..."))
	hasAlias := make(map[string]bool)
	var objects []types.Object
	for _, path := range publicPackages {
		pkg, err := imports.Import(modulePath + path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range pkg.Scope().Names() {
			object := pkg.Scope().Lookup(name)
			if !object.Exported() {
				continue
			}
			objects = append(objects, object)
			if _, isType := object.(*types.TypeName); isType {
				definition, _, _ := strings.Cut(types.Unalias(object.Type()).String(), "[")
				hasAlias[definition] = true
				objects = append(objects, fieldsAndMethods(object.Type())...)
			}
		}
	}
	ourType := regexp.MustCompile(`(` + modulePath + `[\w/]*)\.\w+`)
	for _, object := range objects {
		for _, match := range ourType.FindAllStringSubmatch(types.Unalias(object.Type()).String(), -1) {
			name, importPath := match[0], match[1]
			if object.Exported() && !isPublic(importPath) && !hasAlias[name] {
				t.Errorf("%s needs the internal type %s; use a public one", object, name)
			}
		}
	}
}

func fieldsAndMethods(typ types.Type) []types.Object {
	var members []types.Object
	if structure, ok := typ.Underlying().(*types.Struct); ok {
		for field := range structure.Fields() {
			members = append(members, field)
		}
	}
	if !types.IsInterface(typ) {
		typ = types.NewPointer(typ)
	}
	for method := range types.NewMethodSet(typ).Methods() {
		members = append(members, method.Obj())
	}
	return members
}
