package main

import (
	"fmt"
	"go/types"
	"iter"
	"slices"
	"strings"
)

// modulePath is the prefix of the packages whose types this repository defines.
const modulePath = "github.com/skshohagmiah/clusterkit"

// releaseConstant is the only constant whose value is expected to change.
const releaseConstant = "clusterkit.Version"

// describer collects the features of an API.
type describer struct {
	// names has the name of each type that is defined elsewhere than in a public package, but is part of the API.
	// That is the name of its public alias, if it has one. Such a type can therefore move without a change.
	names map[*types.TypeName]string
	lines []string
}

// describe returns the sorted features of the exported API of packages.
func describe(packages []*types.Package) []string {
	d := &describer{names: make(map[*types.TypeName]string)}
	var objects []types.Object
	for _, p := range packages {
		for _, name := range p.Scope().Names() {
			if object := p.Scope().Lookup(name); object.Exported() {
				objects = append(objects, object)
			}
		}
	}
	for _, object := range objects {
		named, ok := types.Unalias(object.Type()).(*types.Named)
		_, isType := object.(*types.TypeName)
		if isType && ok && d.isHidden(named.Obj()) && d.names[named.Obj()] == "" {
			d.names[named.Obj()] = qualifiedName(object)
		}
	}
	for _, object := range objects {
		d.addObject(object)
	}
	slices.Sort(d.lines)
	return slices.Compact(d.lines)
}

func qualifiedName(object types.Object) string { return object.Pkg().Name() + "." + object.Name() }

// isHidden reports whether a type is ours, and a program cannot name it by its definition.
func (d *describer) isHidden(name *types.TypeName) bool {
	if name.Pkg() == nil || !strings.HasPrefix(name.Pkg().Path(), modulePath) {
		return false
	}
	return !name.Exported() || strings.Contains(name.Pkg().Path()+"/", "/internal/")
}

func (d *describer) add(format string, args ...any) {
	d.lines = append(d.lines, fmt.Sprintf(format, args...))
}

func (d *describer) addObject(object types.Object) {
	name := qualifiedName(object)
	switch object := object.(type) {
	case *types.Const:
		d.add("%s const %s", name, d.format(object.Type()))
		if name != releaseConstant {
			d.add("%s = %s", name, object.Val().ExactString())
		}
	case *types.Var:
		d.add("%s var %s", name, d.format(object.Type()))
	case *types.Func:
		d.add("%s %s", name, d.format(object.Type()))
	case *types.TypeName:
		named, ok := types.Unalias(object.Type()).(*types.Named)
		if ok && (!object.IsAlias() || d.names[named.Obj()] == name) {
			d.addType(name, named.Origin())
		} else {
			d.add("%s type = %s", name, d.format(types.Unalias(object.Type())))
		}
	}
}

// addType adds a defined type with its fields and methods.
func (d *describer) addType(name string, named *types.Named) {
	declaration := name + " type" + d.formatTypeParameters(named.TypeParams())
	if structure, ok := named.Underlying().(*types.Struct); ok {
		d.add("%s struct", declaration)
		d.addFields(name, structure)
	} else if d.isOption(named) {
		d.add("%s option", declaration)
	} else {
		// The line of an interface lists all its methods, because a new one breaks other implementations.
		d.add("%s %s", declaration, d.format(named.Underlying()))
	}
	if types.IsInterface(named) {
		return
	}
	if types.Comparable(named) {
		d.add("%s is comparable", name)
	}
	// A method of the value is in both sets, so changing a pointer receiver to a value is an addition.
	for receiver, typ := range map[string]types.Type{"method": named, "pointer method": types.NewPointer(named)} {
		for method := range types.NewMethodSet(typ).Methods() {
			if method.Obj().Exported() {
				d.add("%s.%s %s %s", name, method.Obj().Name(), receiver, d.format(method.Type()))
			}
		}
	}
}

// isOption reports whether a type is a function that changes a hidden struct. The struct is not part of the API.
func (d *describer) isOption(named *types.Named) bool {
	signature, ok := named.Underlying().(*types.Signature)
	if !ok || signature.Params().Len() != 1 {
		return false
	}
	pointer, ok := signature.Params().At(0).Type().(*types.Pointer)
	if !ok {
		return false
	}
	target, ok := pointer.Elem().(*types.Named)
	return ok && d.isHidden(target.Obj())
}

func (d *describer) addFields(name string, structure *types.Struct) {
	for i := range structure.NumFields() {
		field := structure.Field(i)
		if field.Exported() {
			line := fmt.Sprintf("%s.%s field %s %s", name, field.Name(), d.format(field.Type()), structure.Tag(i))
			d.add("%s", strings.TrimSpace(line))
		}
		if embedded, ok := field.Type().Underlying().(*types.Struct); ok && field.Embedded() {
			d.addFields(name, embedded)
		}
	}
}

// format returns the text of a type. Unlike types.TypeString, it omits the names of parameters.
func (d *describer) format(typ types.Type) string {
	switch typ := typ.(type) {
	case *types.Alias:
		// Another module may turn a type into an alias, so only our own aliases are resolved.
		if p := typ.Obj().Pkg(); p != nil && !strings.HasPrefix(p.Path(), modulePath) {
			return qualifiedName(typ.Obj())
		}
		return d.format(types.Unalias(typ))
	case *types.Named:
		return d.nameOf(typ) + enclose("[", formatEach(typ.TypeArgs().Types(), d.format), "]")
	case *types.TypeParam:
		return fmt.Sprintf("$%d", typ.Index())
	case *types.Pointer:
		return "*" + d.format(typ.Elem())
	case *types.Slice:
		return "[]" + d.format(typ.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", typ.Len(), d.format(typ.Elem()))
	case *types.Map:
		return fmt.Sprintf("map[%s]%s", d.format(typ.Key()), d.format(typ.Elem()))
	case *types.Chan:
		keywords := map[types.ChanDir]string{
			types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan ",
		}
		return keywords[typ.Dir()] + d.format(typ.Elem())
	case *types.Signature:
		return d.formatSignature(typ)
	case *types.Struct:
		formatField := func(field *types.Var) string { return field.Name() + " " + d.format(field.Type()) }
		return "struct{" + formatEach(typ.Fields(), formatField) + "}"
	case *types.Interface:
		if typ.Empty() {
			return "any"
		}
		if typ.IsMethodSet() {
			return d.formatMethods(typ)
		}
	}
	return types.TypeString(typ, (*types.Package).Name) // a basic type, or a constraint
}

// formatMethods returns the text of an interface. Only the existence of unexported methods matters.
func (d *describer) formatMethods(typ *types.Interface) string {
	var methods []string
	for method := range typ.Methods() {
		if method.Exported() {
			methods = append(methods, method.Name()+" "+d.format(method.Type()))
		} else {
			methods = append(methods, "unexported methods")
		}
	}
	slices.Sort(methods)
	return "interface{" + strings.Join(slices.Compact(methods), ", ") + "}"
}

// nameOf returns the name of a defined type. It adds a hidden type without an alias when it first sees it.
func (d *describer) nameOf(named *types.Named) string {
	object := named.Obj()
	switch {
	case object.Pkg() == nil:
		return object.Name()
	case !d.isHidden(object):
		return qualifiedName(object)
	case d.names[object] == "":
		d.names[object] = "hidden." + qualifiedName(object)
		d.addType(d.names[object], named.Origin())
	}
	return d.names[object]
}

func (d *describer) formatSignature(signature *types.Signature) string {
	formatVariable := func(v *types.Var) string { return d.format(v.Type()) }
	parameters := formatEach(signature.Params().Variables(), formatVariable)
	if signature.Variadic() {
		parameters += "..."
	}
	results := enclose(" (", formatEach(signature.Results().Variables(), formatVariable), ")")
	return fmt.Sprintf("func%s(%s)%s", d.formatTypeParameters(signature.TypeParams()), parameters, results)
}

func (d *describer) formatTypeParameters(list *types.TypeParamList) string {
	formatConstraint := func(parameter *types.TypeParam) string { return d.format(parameter.Constraint()) }
	return enclose("[", formatEach(list.TypeParams(), formatConstraint), "]")
}

// formatEach returns the texts of the items, separated by commas.
func formatEach[T any](items iter.Seq[T], format func(T) string) string {
	var texts []string
	for item := range items {
		texts = append(texts, format(item))
	}
	return strings.Join(texts, ", ")
}

// enclose returns text between two brackets, or "" if text is empty.
func enclose(opening, text, closing string) string {
	if text == "" {
		return ""
	}
	return opening + text + closing
}
