package outcome

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/topology"
)

func TestWrap_MatchesOnlyTheOutcomeOfItsVerdict(t *testing.T) {
	const none, noEffect = "", "no effect"
	outcomes := map[error]string{
		topology.ErrUnknown:              "unknown",
		ErrApplied:                       "applied",
		ErrNoEffect:                      noEffect,
		topology.ErrUnavailable:          noEffect,
		topology.ErrConflict:             noEffect,
		topology.ErrInvalid:              noEffect,
		topology.ErrNotFound:             noEffect,
		&topology.NotPrimaryError{}:      noEffect,
		context.Canceled:                 none,
		&fs.PathError{Err: fs.ErrClosed}: none,
	}
	var everything error
	for cause := range outcomes {
		everything = errors.Join(everything, cause)
	}
	for verdict, want := range outcomes {
		err := fmt.Errorf("call: %w", Wrap(verdict, everything))
		for target, claim := range outcomes {
			if got := errors.Is(err, target); got != (claim == none || claim == want) {
				t.Errorf("with the verdict %q, errors.Is(%q) = %t", verdict, target, got)
			}
		}
		if got := errors.As(err, new(*topology.NotPrimaryError)); got != (want == noEffect) {
			t.Errorf("with the verdict %q, errors.As for a redirect = %t", verdict, got)
		}
		if !errors.As(err, new(*fs.PathError)) {
			t.Errorf("the verdict %q hides the application's error", verdict)
		}
		if want != noEffect && strings.Contains(err.Error(), "nothing was done") {
			t.Errorf("the text denies an effect: %v", err)
		}
	}
}
