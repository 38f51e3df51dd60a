package engine

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

func TestPeer_IsCongestedAfterSlowDelivery(t *testing.T) {
	tests := map[string]struct {
		match          uint64
		ended, checked uptime.Time
		want           bool
	}{
		"slow":             {1, time.Second, time.Second, true},
		"fast":             {1, slowDeliveryTime, slowDeliveryTime, false},
		"not acknowledged": {0, time.Second, time.Second, false},
		"long ago":         {1, time.Second, 2 * time.Second, false},
	}
	for name, test := range tests {
		node := &peer{deliveries: []*delivery{{
			state: deliverySent, partition: &partition{}, piece: &archivePiece{last: replog.Position{Index: 1}},
			member: &member{follower: &replog.Follower{Match: test.match}},
		}}}
		node.removeCompleteDeliveries(test.ended)
		if node.isCongested(test.checked) {
			t.Errorf("%s: a link without deliveries is congested", name)
		}
		node.deliveries = append(node.deliveries, &delivery{})
		if got := node.isCongested(test.checked); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
