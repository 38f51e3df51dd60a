//go:build linux

package attack

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// docs/security.md cites tests as evidence for each guarantee. Every cited test must exist.
func TestSecurityDoc_CitedTestsExist(t *testing.T) {
	page, err := os.ReadFile("../../../docs/security.md")
	if err != nil {
		t.Fatal(err)
	}
	missing := make(map[string]bool)
	for _, name := range regexp.MustCompile(`\bTest[A-Z_]\w*`).FindAllString(string(page), -1) {
		missing[name] = true
	}
	if len(missing) == 0 {
		t.Fatal("docs/security.md cites no tests")
	}
	err = filepath.WalkDir("../../..", func(path string, d fs.DirEntry, err error) error {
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
		t.Errorf("docs/security.md cites %s, which does not exist", name)
	}
}
