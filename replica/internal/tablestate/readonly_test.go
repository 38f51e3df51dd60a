package tablestate

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestCheckAttempt_KeepsNoRecordOfReadOnlySenders(t *testing.T) {
	p := newSampleNode(t).partitions[0]
	v := evaluation{partition: p, op: &Operation{ReadOnly: true}}
	accepted := v.checkAttempt(&protocol.Call{Epoch: 1, Attempt: 2})
	if !accepted || len(p.primary.retries) != 0 {
		t.Errorf("accepted is %t, and the primary tracks %d retries; want true and 0", accepted, len(p.primary.retries))
	}
}
