package repotest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Two pages cite tests as evidence for their guarantees. Every cited test must exist.
func TestDocs_CitedTestsExist(t *testing.T) {
	t.Parallel()
	pages := readText(t, "docs/guarantees.md") + readText(t, "docs/security.md")
	missing := make(map[string]bool)
	for _, name := range regexp.MustCompile(`\bTest[A-Z_]\w*`).FindAllString(pages, -1) {
		missing[name] = true
	}
	if len(missing) == 0 {
		t.Fatal("the manual cites no tests")
	}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (d.Name() == "bin" || d.Name() == ".git") {
			return fs.SkipDir // Other commands create and remove files there.
		}
		if err != nil || d.IsDir() || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		b, err := os.ReadFile(path)
		for name := range missing {
			if strings.Contains(string(b), "\nfunc "+name+"(") {
				delete(missing, name)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for name := range missing {
		t.Errorf("the manual cites %s, which does not exist", name)
	}
}
