package repotest

// This file reads the source of a tree. Comments, tests and unused packages never count as code.

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

type sourceFile struct {
	pkg string // the import path
	*ast.File
}

// parseSource parses the files of our own packages.
func parseSource(t *testing.T, packages map[string]listedPackage) (files []sourceFile) {
	t.Helper()
	for path, pkg := range packages {
		if !strings.HasPrefix(path, modulePath) {
			continue
		}
		for _, name := range pkg.GoFiles {
			file := parseFiles(t, token.NewFileSet(), readText(t, filepath.Join(pkg.Dir, name)))[0]
			files = append(files, sourceFile{path, file})
		}
	}
	return files
}

func parseFiles(t *testing.T, fset *token.FileSet, sources ...string) (files []*ast.File) {
	t.Helper()
	for _, source := range sources {
		file, err := parser.ParseFile(fset, "", source, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	return files
}

// sourceOf returns a package with one file that has the declarations.
func sourceOf(t *testing.T, declarations string) []sourceFile {
	t.Helper()
	return []sourceFile{{"p", parseFiles(t, token.NewFileSet(), "package p\n"+declarations)[0]}}
}

// exportedDocs returns the comments of a file's package, exported functions, and other declarations.
func exportedDocs(file *ast.File) []string {
	docs := []string{file.Doc.Text()}
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.FuncDecl:
			if node.Name.IsExported() {
				docs = append(docs, node.Doc.Text())
			}
		case *ast.GenDecl:
			docs = append(docs, node.Doc.Text())
		case *ast.Field:
			docs = append(docs, node.Doc.Text())
		}
	}
	return docs
}

// stringValue returns the value of a string literal, and "" for any other node.
func stringValue(node ast.Node) string {
	if literal, ok := node.(*ast.BasicLit); ok && literal != nil && literal.Kind == token.STRING {
		value, _ := strconv.Unquote(literal.Value) // The parser has checked it.
		return value
	}
	return ""
}

// stringLiterals returns the set of all string literals.
func stringLiterals(source []sourceFile) map[string]bool {
	literals := make(map[string]bool)
	for _, file := range source {
		for node := range ast.Preorder(file.File) {
			literals[stringValue(node)] = true
		}
	}
	return literals
}

// submatches returns what the pattern's first group matches in text, sorted and without repetitions.
func submatches(pattern, text string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return sortedSet(found)
}

func sortedSet(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

// requireShown fails the test if it has found nothing to compare, because the form of the docs must have changed.
func requireShown(t *testing.T, count int, what string) {
	t.Helper()
	if t.Logf("the last release shows %d %s", count, what); count == 0 {
		t.Fatal("want at least one: adapt this test to the form of its docs")
	}
}
