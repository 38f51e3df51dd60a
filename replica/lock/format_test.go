package lock

import (
	"encoding/json"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock/internal/queue"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// A node refuses to revert a lock, and knows its table only by the recorded format.
func TestFormat_KeepsARevertAway(t *testing.T) {
	typed, err := codec.For[queue.Queue](nil)
	if err != nil {
		t.Fatal(err)
	}
	record := topology.Table{Name: "mutexes"}
	if err := json.Unmarshal(typed.Schema(), &record.Format); err != nil {
		t.Fatal(err)
	}
	if err := tablebackup.CheckRevertible(&record); err == nil {
		t.Errorf("a revert accepts the format %v", record.Format)
	}
}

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
