package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// failureRecorder is a reporter that keeps the failure messages.
type failureRecorder struct{ strings.Builder }

func (r *failureRecorder) Errorf(format string, args ...any) { fmt.Fprintf(r, format, args...) }
func (r *failureRecorder) Logf(string, ...any)               {}

func TestRunHistory_FailurePrintsSeedAndTrace(t *testing.T) {
	injected := errors.New("injected failure")
	for name, fail := range map[string]func(*World) error{
		"history fails":         func(*World) error { return injected },
		"invariant is violated": func(w *World) error { w.recordViolation(injected); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := ramDir(t)
			var report failureRecorder
			bubble.Test(t, func(*testing.T) {
				w := New(dir, 42, 4, 2, newLogger())
				runHistory(&report, w, 42, func() error {
					if err := startCluster(w, rand.New(rand.NewPCG(42, 7)), 3); err != nil {
						return err
					}
					if err := w.Crash(3); err != nil {
						return err
					}
					return fail(w)
				})
			})
			rest := report.String()
			for _, want := range []string{
				"seed 42 failed: injected failure", "start node-1", "node-1 applied version", "crash node-3",
				"make sim SEED=42",
			} {
				var found bool
				if _, rest, found = strings.Cut(rest, want); !found {
					t.Fatalf("%q is missing or out of order in the report:\n%s", want, report.String())
				}
			}
		})
	}
}
