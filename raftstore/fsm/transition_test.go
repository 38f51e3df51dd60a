package fsm

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The fields are exported for the snapshot format, so the compiler cannot enforce this.
func TestTransitions_AreTheOnlyWriters(t *testing.T) {
	t.Parallel()
	write := regexp.MustCompile(`\.(Stage|Move|Integrity|EvictedAt) = .*|\.State = topology\.Replica.*`)
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if path == "transition.go" || strings.HasSuffix(path, "_test.go") {
			continue
		}
		for _, match := range write.FindAllString(string(source), -1) {
			if match != ".Move = &move" { // mutablePartition copies the move.
				t.Errorf("%s has %q: use an event and the functions of transition.go", path, match)
			}
		}
	}
}
