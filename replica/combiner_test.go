package replica

import (
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestExitOutcome_IsUnknownForARetry(t *testing.T) {
	t.Parallel()
	if first := exitOutcome(protocol.Call{}); !errors.Is(first.applyErr, ErrPanicked) {
		t.Errorf("a first attempt has the error %v, want ErrPanicked", first.applyErr)
	}
	retry := exitOutcome(protocol.Call{Attempt: 1})
	if retry.applyErr != nil || retry.response.Status != protocol.StatusForgotten {
		t.Errorf("a retry has the outcome %+v, want StatusForgotten", retry)
	}
}
