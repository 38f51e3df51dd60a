package repotest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A cause may claim an outcome of its own, so only package outcome may combine it with that of a call.
func TestOutcomes_GetTheirCausesFromPackageOutcome(t *testing.T) {
	t.Parallel()
	fset := token.NewFileSet()
	for _, path := range listGoFiles(t) {
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			if call, ok := node.(*ast.CallExpr); ok && combinesOutcome(call) {
				t.Errorf("%s: the error may match two outcomes; use outcome.Wrap", fset.Position(node.Pos()))
			}
		}
	}
}

func TestCombinesOutcome(t *testing.T) {
	for source, want := range map[string]bool{
		`fmt.Errorf("%w: %w", topology.ErrUnknown, err)`: true,
		`fmt.Errorf("%w: " + "%w", err, ErrUnavailable)`: true,
		`errors.Join(err, ErrAlreadyApplied)`:            true,
		`fmt.Errorf("%w: %s", ErrUnknown, text)`:         false,
		`fmt.Errorf("%w: %w", ErrUnknownHost, err)`:      false,
		`outcome.Wrap(ErrUnknown, err)`:                  false,
	} {
		call, err := parser.ParseExpr(source)
		if err != nil || combinesOutcome(call.(*ast.CallExpr)) != want {
			t.Errorf("%s: want %t (error %v)", source, want, err)
		}
	}
}

var outcomeName = regexp.MustCompile(`\bErr(Unknown|Unavailable|AlreadyApplied)$`)

// combinesOutcome reports whether a call of the standard library wraps both an outcome and another error.
func combinesOutcome(call *ast.CallExpr) bool {
	function := types.ExprString(call.Fun)
	wrapsSeveral := function == "errors.Join" ||
		(function == "fmt.Errorf" && strings.Count(types.ExprString(call.Args[0]), "%w") > 1)
	isOutcome := func(argument ast.Expr) bool { return outcomeName.MatchString(types.ExprString(argument)) }
	return wrapsSeveral && slices.ContainsFunc(call.Args, isOutcome)
}
