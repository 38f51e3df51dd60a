package catchup

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

func TestLink_IsCongestedAfterSlowDelivery(t *testing.T) {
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
		clock := new(uptime.Clock)
		advanceTo := func(now time.Duration) {
			for clock.Now() < now {
				clock.Advance(clock.Now() + uptime.TickInterval)
			}
		}
		link := NewTracker(NewLog(Config{}, Env{Clock: clock})).Link("b")
		link.deliveries = []*delivery{{
			state: deliverySent, piece: &piece{last: replog.Position{Index: 1}},
			copy: &Copy{follower: &replog.Follower{Match: test.match}, isRemoved: true},
		}}
		advanceTo(test.ended)
		link.Tick()
		advanceTo(test.checked)
		if link.IsCongested() {
			t.Errorf("%s: a link without deliveries is congested", name)
		}
		link.deliveries = append(link.deliveries, &delivery{})
		if got := link.IsCongested(); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
