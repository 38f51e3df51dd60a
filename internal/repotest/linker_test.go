package repotest

import (
	"cmp"
	"fmt"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// linkedPackages are those that a user's program imports.
var linkedPackages = []string{
	"", "/replica", "/replica/statemachine", "/replica/lock", "/cache", "/store", "/client", "/workload",
}

// methodLookup matches a function that may look up any method through reflection, in the linker's list of symbols.
var methodLookup = regexp.MustCompile(`(?m)^(.+) <ReflectMethod> -> `)

// The linker drops the methods that a program never calls. It has to keep every exported one, also the user's, once it
// reaches a call of reflect's Method, or of MethodByName with a name that is no constant. Package text/template has
// such a call. A single one makes a program with a state machine 7 MB larger.
func TestLinker_CanDropUnusedMethods(t *testing.T) {
	t.Parallel()
	program := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(program, []byte(programThatUsesEverything(t)), 0o600); err != nil {
		t.Fatal(err)
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-dumpdep -s -w", "-o", os.DevNull, program)
	symbols, err := build.CombinedOutput()
	if err != nil || !strings.Contains(string(symbols), "\nmain.main -> ") {
		t.Fatalf("the linker has not listed its symbols (error: %v): %.2000s", err, symbols)
	}
	var callers []string
	for _, match := range methodLookup.FindAllSubmatch(symbols, -1) {
		callers = append(callers, string(match[1]))
	}
	slices.Sort(callers)
	if len(callers) > 0 {
		t.Errorf("the linker keeps every exported method, because of the reflection in %q: "+
			"use a type assertion, or MethodByName with a constant", slices.Compact(callers))
	}
}

// programThatUsesEverything returns a program that links every exported function and method of linkedPackages.
func programThatUsesEverything(t *testing.T) string {
	t.Helper()
	importer := exportImporter(token.NewFileSet(), listPackages(t, "./..."))
	var imports, uses strings.Builder
	for _, path := range linkedPackages {
		pkg, err := importer.Import(modulePath + path)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&imports, "import %q\n", pkg.Path())
		for _, name := range pkg.Scope().Names() {
			for _, function := range functionsOf(pkg.Scope().Lookup(name)) {
				fmt.Fprintf(&uses, "%s,\n", function)
			}
		}
	}
	return fmt.Sprintf("package main\n%s\nvar used = []any{\n%s}\n\nfunc main() { println(used) }\n", &imports, &uses)
}

// functionsOf returns an expression for an exported function, or one for each exported method of an exported type.
func functionsOf(object types.Object) (expressions []string) {
	if !object.Exported() || types.IsInterface(object.Type()) {
		return nil
	}
	name := object.Pkg().Name() + "." + object.Name() + typeArguments(object.Type())
	switch object.(type) {
	case *types.Func:
		return []string{name}
	case *types.TypeName:
		for method := range types.NewMethodSet(types.NewPointer(object.Type())).Methods() {
			if method.Obj().Exported() {
				expressions = append(expressions, fmt.Sprintf("(*%s).%s", name, method.Obj().Name()))
			}
		}
	}
	return expressions
}

// typeArguments returns a list such as "[int, int]" that instantiates a generic function or type, or else "".
func typeArguments(typ types.Type) string {
	generic, ok := typ.(interface{ TypeParams() *types.TypeParamList })
	if !ok || generic.TypeParams().Len() == 0 {
		return ""
	}
	byConstraint := map[string]string{
		"statemachine.Machine[C, R]":              "statemachine.Machine[int, int]",
		"*clusterkit.ClusterKit | *client.Client": "*client.Client",
	}
	var arguments []string
	for parameter := range generic.TypeParams().TypeParams() {
		constraint := types.TypeString(parameter.Constraint(), (*types.Package).Name)
		arguments = append(arguments, cmp.Or(byConstraint[constraint], "int"))
	}
	return "[" + strings.Join(arguments, ", ") + "]"
}
