package combiner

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
	c := New(Config{Spawn: func(func()) bool { return true }})
	enqueueAndAbandon := func() weak.Pointer[[protocol.MaxValueBytes]byte] {
		payload := new([protocol.MaxValueBytes]byte)
		m := &Modification{
			Call:   protocol.Call{Result: payload[:1]},
			Apply:  func(*State) ([]byte, error) { return payload[:], nil },
			Finish: func(Outcome) { _ = fmt.Sprint(payload[0]) },
		}
		c.Enqueue(m)
		c.Abandon(m, context.Canceled)
		return weak.Make(payload)
	}
	payload := enqueueAndAbandon()
	runtime.GC()
	if payload.Value() != nil {
		t.Error("the queue keeps the request of an abandoned call")
	}
	runtime.KeepAlive(c)
}
