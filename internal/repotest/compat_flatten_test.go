package repotest

import (
	"fmt"
	"go/constant"
	"go/types"
	"regexp"
	"slices"
	"strings"
)

// A flatAPI is the source of one package that declares the API of several, and every type of ours that it mentions.
//
// apidiff compares the types of other packages only by name. If "type Node = topology.Node" loses a field, it reports
// nothing, and if that internal type moves, it reports a break. Inside one package, it handles both correctly.
type flatAPI struct {
	public       []*types.Package
	packages     map[string]*types.Package // by the result of qualify
	names        map[string]string         // the name that a user knows, by flat name
	pending      []types.Object
	declarations []string
}

func flattenAPI(public []*types.Package) *flatAPI {
	f := &flatAPI{public: public, packages: make(map[string]*types.Package), names: make(map[string]string)}
	for _, pkg := range public {
		for _, name := range pkg.Scope().Names() {
			if object := pkg.Scope().Lookup(name); object.Exported() {
				f.nameOf(object)
			}
		}
	}
	for i := 0; i < len(f.pending); i++ {
		f.declare(f.pending[i])
	}
	return f
}

func (f *flatAPI) source() string {
	lines := []string{"package api"}
	for qualifier, pkg := range f.packages {
		if !strings.HasPrefix(pkg.Path(), modulePath) {
			lines = append(lines, fmt.Sprintf("import %s %q", qualifier, pkg.Path()))
		}
	}
	return strings.Join(append(lines, f.declarations...), "\n")
}

var (
	flatName      = regexp.MustCompile(`\b[Ff]lat_\w+`)
	qualifiedName = regexp.MustCompile(`\b(pkg_\w+)\.(\w+)`)
	resultName    = regexp.MustCompile(`#\w+`) // The compiler names some results, as in #rv1.
	nonWord       = regexp.MustCompile(`\W`)
)

// unflatten replaces the flat names in a text with those that users know.
func (f *flatAPI) unflatten(text string) string {
	return flatName.ReplaceAllStringFunc(text, func(flat string) string {
		if name, ok := f.names[flat]; ok {
			return name
		}
		return flat
	})
}

func (f *flatAPI) qualify(pkg *types.Package) string {
	qualifier := "pkg_" + nonWord.ReplaceAllString(pkg.Path(), "_")
	f.packages[qualifier] = pkg
	return qualifier
}

// nameOf returns the flat name of an object, and schedules its declaration. The name is exported only if a program can
// write the original, so apidiff lets the others change.
func (f *flatAPI) nameOf(object types.Object) string {
	flat := "flat_" + f.qualify(object.Pkg()) + "_" + object.Name()
	if object.Exported() && slices.Contains(f.public, object.Pkg()) {
		flat = "F" + flat[1:]
	}
	if f.names[flat] == "" {
		f.names[flat] = f.publicName(object)
		f.pending = append(f.pending, object)
	}
	return flat
}

// publicName returns a name such as "replica.Table". For an internal type, it prefers a public alias.
func (f *flatAPI) publicName(object types.Object) string {
	if !slices.Contains(f.public, object.Pkg()) {
		for _, pkg := range f.public {
			for _, name := range pkg.Scope().Names() {
				alias, ok := pkg.Scope().Lookup(name).(*types.TypeName)
				if !ok || !alias.Exported() {
					continue
				}
				if named, ok := types.Unalias(alias.Type()).(*types.Named); ok && named.Obj() == object {
					return pkg.Name() + "." + name
				}
			}
		}
	}
	return object.Pkg().Name() + "." + object.Name()
}

// format returns the source of a type, with flat names for ours.
func (f *flatAPI) format(typ types.Type) string {
	source := resultName.ReplaceAllString(types.TypeString(typ, f.qualify), "_")
	return qualifiedName.ReplaceAllStringFunc(source, func(qualified string) string {
		qualifier, name, _ := strings.Cut(qualified, ".")
		if pkg := f.packages[qualifier]; strings.HasPrefix(pkg.Path(), modulePath) {
			return f.nameOf(pkg.Scope().Lookup(name))
		}
		return qualified
	})
}

func (f *flatAPI) add(format string, args ...any) {
	f.declarations = append(f.declarations, fmt.Sprintf(format, args...))
}

func (f *flatAPI) addFunc(receiverAndName string, signature types.Type) {
	f.add("func %s%s { panic(0) }", receiverAndName, strings.TrimPrefix(f.format(signature), "func"))
}

func (f *flatAPI) declare(object types.Object) {
	name := f.nameOf(object)
	switch object := object.(type) {
	case *types.Const:
		f.declareConst(name, object)
	case *types.Var:
		f.add("var %s %s", name, f.format(object.Type()))
	case *types.Func:
		f.addFunc(name, object.Type())
	case *types.TypeName:
		if alias, ok := object.Type().(*types.Alias); ok {
			f.add("type %s%s = %s", name, f.typeParams(alias.TypeParams()), f.format(alias.Rhs()))
		} else {
			f.declareType(name, object.Type().(*types.Named))
		}
	}
}

func (f *flatAPI) declareConst(name string, c *types.Const) {
	value, typ := c.Val().ExactString(), f.format(c.Type())
	if c.Val().Kind() == constant.Float { // The exact form is a fraction.
		number, _ := constant.Float64Val(c.Val())
		value = fmt.Sprintf("%x", number)
	}
	if c.Pkg().Path() == modulePath && c.Name() == "Version" { // Every release changes it.
		value = `""`
	}
	if strings.HasPrefix(typ, "untyped ") {
		typ = ""
	}
	f.add("const %s %s = %s", name, typ, value)
}

func (f *flatAPI) typeParams(params *types.TypeParamList) string {
	if params.Len() == 0 {
		return ""
	}
	var list string
	for param := range params.TypeParams() {
		list += param.Obj().Name() + " " + f.format(param.Constraint()) + ", "
	}
	return "[" + list + "]"
}

// declareType declares a defined type with the fields and methods that a program can select, including promoted ones.
func (f *flatAPI) declareType(name string, named *types.Named) {
	var typ types.Type = named
	if params := named.TypeParams(); params.Len() > 0 { // Then all methods have the same names for the parameters.
		var args []types.Type
		for param := range params.TypeParams() {
			args = append(args, param)
		}
		typ, _ = types.Instantiate(nil, named, args, false) // It fails only if it validates.
	}
	f.add("type %s%s %s", name, f.typeParams(named.TypeParams()), f.definition(typ))
	for method := range types.NewMethodSet(types.NewPointer(typ)).Methods() {
		if !method.Obj().Exported() {
			continue
		}
		receiver := name
		if named.TypeParams().Len() > 0 {
			receiver = f.format(typ)
		}
		if types.NewMethodSet(typ).Lookup(nil, method.Obj().Name()) == nil {
			receiver = "*" + receiver
		}
		f.addFunc("("+receiver+") "+method.Obj().Name(), method.Obj().Type())
	}
}

// definition returns the source of the underlying type, without unexported fields and methods.
func (f *flatAPI) definition(typ types.Type) string {
	var members []string
	switch underlying := typ.Underlying().(type) {
	case *types.Struct:
		for _, name := range fieldNames(underlying, make(map[*types.Struct]bool)) {
			if field, ok := types.LookupSelection(typ, true, nil, name); ok && field.Kind() == types.FieldVal {
				members = append(members, name+" "+f.format(field.Type()))
			}
		}
		if !types.Comparable(typ) {
			members = append(members, "_ func()")
		}
		return "struct{" + strings.Join(members, "; ") + "}"
	case *types.Interface:
		if !underlying.IsMethodSet() {
			break
		}
		for method := range underlying.Methods() {
			if method.Exported() {
				members = append(members, method.Name()+strings.TrimPrefix(f.format(method.Type()), "func"))
			} else if !slices.Contains(members, "sealed()") {
				members = append(members, "sealed()")
			}
		}
		return "interface{" + strings.Join(members, "; ") + "}"
	}
	return f.format(typ.Underlying())
}

// fieldNames returns the sorted names of the exported fields of a struct, and of the structs that it embeds.
func fieldNames(s *types.Struct, seen map[*types.Struct]bool) (names []string) {
	seen[s] = true
	for field := range s.Fields() {
		if field.Exported() {
			names = append(names, field.Name())
		}
		typ := field.Type().Underlying()
		if pointer, ok := typ.(*types.Pointer); ok {
			typ = pointer.Elem().Underlying()
		}
		if inner, ok := typ.(*types.Struct); ok && field.Embedded() && !seen[inner] {
			names = append(names, fieldNames(inner, seen)...)
		}
	}
	return sortedSet(names)
}
