package replica

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"weak"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// The budget of a connection no longer counts a canceled call, so a blocked key must not keep its argument.
func TestCombiner_ReleasesAnAbandonedCallWhileItsKeyIsBlocked(t *testing.T) {
	c := newCombiner(combinerConfig{Spawn: func(func()) bool { return true }})
	enqueueAndAbandon := func() weak.Pointer[[MaxValueBytes]byte] {
		payload := new([MaxValueBytes]byte)
		m := &modification{
			call:   protocol.Call{Result: payload[:1]},
			apply:  func(*keyState) ([]byte, error) { return payload[:], nil },
			finish: func(modificationOutcome) { _ = fmt.Sprint(payload[0]) },
		}
		c.enqueue(m)
		c.abandon(m, context.Canceled)
		return weak.Make(payload)
	}
	payload := enqueueAndAbandon()
	runtime.GC()
	if payload.Value() != nil {
		t.Error("the queue keeps the request of an abandoned call")
	}
	runtime.KeepAlive(c)
}
