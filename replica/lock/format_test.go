package lock

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock/internal/queue"
)

func TestFormat_IsUnchanged(t *testing.T) {
	member := queue.Member{Cluster: "cluster", Node: "node", Registration: 1}
	samples := []any{
		&queue.Queue{
			Tickets:    []queue.Ticket{{ID: 2, Expires: 3, Member: member}},
			Tombstones: []queue.Ticket{{ID: 4, Expires: 5}},
			Token:      6,
			Clock:      7,
		},
		&queue.Request{Op: queue.Join, ID: 2, TTL: 3, Member: member},
		&[]queue.Op{queue.Join, queue.TryJoin, queue.Renew, queue.Leave, queue.Cancel, queue.Sweep},
		// The text identifies an error between processes.
		&[]replica.Error{ErrLocked, ErrTooManyWaiters, errTicketGone, errUnchanged},
	}
	var messages [][]byte
	for _, sample := range samples {
		message, err := replica.CBOR.Marshal(sample)
		if err != nil {
			t.Fatal(err)
		}
		messages = append(messages, message)
	}
	golden.Binary(t, "testdata/v1-lock.golden", messages...)
}
