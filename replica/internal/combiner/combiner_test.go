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

// The primary refuses the first attempt of a call once it has seen a retry with the same ID. With a shared ID, one
// retried release would therefore fail all later ones.
func TestCombiner_GivesEachLockReleaseItsOwnCallID(t *testing.T) {
	var ids []protocol.CallID
	c := New(Config{
		Spawn: func(task func()) bool {
			task()
			return true
		},
		Send: func(_ context.Context, _ string, request *protocol.Request, _ *protocol.Response) error {
			ids = append(ids, request.Write.Calls[0].ID)
			return nil
		},
	})
	key := protocol.Key{Table: "t", Name: "k"}
	c.releaseKeyLock(key, Routing{}, NewLockID())
	c.releaseKeyLock(key, Routing{}, NewLockID())
	if len(ids) != 2 || ids[0] == ids[1] {
		t.Errorf("got the call IDs %x, want two different ones", ids)
	}
}
