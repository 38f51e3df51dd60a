package repotest

import (
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// designDirectories hold the design. A reader who opens one starts at its doc.go.
var designDirectories = []string{"gossip", "ring", "raftstore", "rebalance", "hooks", "http"}

func TestDocs_DesignDirectoriesIntroduceTheirSubpackages(t *testing.T) {
	t.Parallel()
	for importPath := range listPackages(t, "./...") {
		for _, dir := range designDirectories {
			if !strings.HasPrefix(importPath, path.Join(modulePath, dir)+"/") {
				continue
			}
			if !strings.Contains(readText(t, dir+"/doc.go"), "https://pkg.go.dev/"+importPath+"\n") {
				t.Errorf("%s/doc.go has no link to %s: say there what that package does", dir, importPath)
			}
		}
	}
}

// Go lets programs import a package such as raftstore/fsm, so only its comment can warn them.
func TestDocs_ImportablePackagesSayIfTheyAreNotPublic(t *testing.T) {
	t.Parallel()
	const warning = "not public API"
	notImportable := regexp.MustCompile(`/(internal|cmd)/`)
	for importPath, pkg := range listPackages(t, "./...") {
		if pkg.DepOnly || len(pkg.GoFiles) == 0 || isPublic(importPath) || notImportable.MatchString(importPath) {
			continue
		}
		firstParagraph, _, _ := strings.Cut(packageComment(t, pkg), "\n\n")
		if !strings.Contains(strings.ReplaceAll(firstParagraph, "\n", " "), warning) {
			t.Errorf("the first paragraph about %s lacks the words %q: add them, or list it in publicPackages",
				importPath, warning)
		}
	}
}

func packageComment(t *testing.T, pkg listedPackage) string {
	t.Helper()
	for _, name := range pkg.GoFiles {
		const mode = parser.PackageClauseOnly | parser.ParseComments
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(pkg.Dir, name), nil, mode)
		if err != nil {
			t.Fatal(err)
		}
		if file.Doc != nil {
			return file.Doc.Text()
		}
	}
	return ""
}
