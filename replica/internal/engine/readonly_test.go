package engine

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestCheckAttempt_KeepsNoRecordOfReadOnlySenders(t *testing.T) {
	t.Parallel()
	p := &partition{primary: &primary{}}
	v := evaluation{partition: p, op: &Operation{ReadOnly: true}}
	if accepted := v.checkAttempt(&protocol.Call{Attempt: 1}); !accepted || len(p.primary.retries) != 0 {
		t.Errorf("got accepted: %t and %d records, want true and none", accepted, len(p.primary.retries))
	}
}
