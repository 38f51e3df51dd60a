package localauth

import (
	"path/filepath"
	"testing"
)

func TestIsLocalTokenPath_AcceptsOnlyAbsolutePathsOnThisMachine(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for path, want := range map[string]bool{
		filepath.Join(dir, TokenFile):        true,
		filepath.Join(dir, "other"):          false,
		filepath.Join("data", TokenFile):     false,
		`\\files.example\share\` + TokenFile: false,
	} {
		if got := isLocalTokenPath(path); got != want {
			t.Errorf("isLocalTokenPath(%q) = %v, want %v", path, got, want)
		}
	}
}
