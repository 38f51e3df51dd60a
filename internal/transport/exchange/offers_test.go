package exchange

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestOffers_EndWhenTakenOrIdle(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		offers := Offers[string, string]{Size: func(s string) int64 { return int64(len(s)) }, Idle: time.Second}
		takeOne := func(key string) (item string) {
			offers.Take(key, func(items []string) int {
				item = items[0]
				return 1
			})
			return item
		}
		taken, idle := offers.Add("taken", "a", "bb"), offers.Add("idle", "ccc")
		time.Sleep(time.Minute) // The time begins with the first call of Expire.
		if count, bytes := offers.Expire(), offers.Bytes(); count != 2 || bytes != 6 {
			t.Errorf("there are %d offers with %d bytes, want 2 with 6", count, bytes)
		}
		got := ""
		for range 2 {
			time.Sleep(600 * time.Millisecond)
			got += takeOne("taken")
			offers.Expire()
		}
		<-idle
		if got != "abb" || offers.Expire() != 1 || takeOne("taken") != "" || takeOne("idle") != "" {
			t.Errorf("took %q, want both items, and then none", got)
		}
		<-taken
	})
}
