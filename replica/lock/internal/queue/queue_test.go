package queue

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestMember_HasFailed(t *testing.T) {
	member := Member{Cluster: "c", Node: "a", Registration: 5}
	for name, test := range map[string]struct {
		cluster string
		node    topology.Node
		want    bool
	}{
		"active":                 {"c", topology.Node{ID: "a", State: topology.NodeActive, StateIndex: 5}, false},
		"down":                   {"c", topology.Node{ID: "a", State: topology.NodeDown, StateIndex: 6}, true},
		"registered again":       {"c", topology.Node{ID: "a", State: topology.NodeActive, StateIndex: 7}, true},
		"down in older topology": {"c", topology.Node{ID: "a", State: topology.NodeDown, StateIndex: 4}, false},
		"not yet registered":     {"c", topology.Node{ID: "b", StateIndex: 4}, false},
		"removed":                {"c", topology.Node{ID: "b", StateIndex: 9}, true},
		"restored, same ID":      {"d", topology.Node{ID: "a", StateIndex: 9}, false},
		"restored, absent":       {"d", topology.Node{ID: "b", StateIndex: 9}, false},
	} {
		view := &topology.Topology{
			ClusterID: test.cluster, Version: test.node.StateIndex, Nodes: []*topology.Node{&test.node},
		}
		if got := member.HasFailed(view); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
		if (Member{}).HasFailed(view) {
			t.Errorf("%s: a client has failed", name)
		}
	}
}

func TestApply_KeepsNewestTombstones(t *testing.T) {
	var q Queue
	for id := range uint64(MaxTickets + 1) {
		q.Apply(Request{Op: Cancel, ID: id + 1}, Env{Topology: &topology.Topology{}})
	}
	if len(q.Tombstones) != MaxTickets || q.Tombstones[0].ID != 2 {
		t.Errorf("got %d tombstones from ID %d", len(q.Tombstones), q.Tombstones[0].ID)
	}
}

func TestApply_RefusesUnknownOperation(t *testing.T) {
	if got := new(Queue).Apply(Request{Op: Sweep + 1}, Env{}); got != Invalid {
		t.Errorf("got outcome %d, want Invalid", got)
	}
}

// After each change, the queue has exactly the tickets whose callers may rely on them, in the order of their joins.
func TestApply_KeepsLiveTicketsInOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		node := &topology.Node{ID: "a", StateIndex: 1}
		env := Env{Topology: &topology.Topology{ClusterID: "c", Version: 100, Nodes: []*topology.Node{node}}}
		var q Queue
		var joins []Request
		validUntil := make(map[uint64]time.Duration)
		liveIDs := func() (ids []uint64) {
			for _, join := range joins {
				isActive := join.Member == Member{} || join.Member.Registration == node.StateIndex
				if isActive && env.Clock < validUntil[join.ID] {
					ids = append(ids, join.ID)
				}
			}
			return ids
		}
		for range 60 {
			env.Seq++
			env.Clock += time.Duration(rapid.IntRange(0, 2).Draw(t, "elapsed"))
			node.StateIndex += rapid.SampledFrom([]uint64{0, 0, 0, 0, 1}).Draw(t, "failures")
			r := Request{
				Op:     rapid.SampledFrom([]Op{Join, TryJoin, Renew, Leave, Cancel, Sweep}).Draw(t, "op"),
				ID:     env.Seq,
				TTL:    time.Duration(rapid.IntRange(1, 30).Draw(t, "ttl")),
				Member: rapid.SampledFrom([]Member{{}, {"c", "a", node.StateIndex}}).Draw(t, "member"),
			}
			isJoin := r.Op == Join || r.Op == TryJoin
			if !isJoin && len(joins) > 0 {
				r.ID = rapid.SampledFrom(joins).Draw(t, "ticket").ID
			}
			want := Applied
			switch live := liveIDs(); {
			case r.Op == TryJoin && len(live) > 0:
				want = Locked
			case r.Op == Renew && !slices.Contains(live, r.ID):
				want = Gone
			case r.Op == Sweep && len(live) == len(q.Tickets):
				want = Unchanged
			case isJoin:
				joins = append(joins, r)
				validUntil[r.ID] = env.Clock + r.TTL
			case r.Op == Renew:
				validUntil[r.ID] = env.Clock + r.TTL
			case r.Op != Sweep:
				delete(validUntil, r.ID)
			}

			next := Queue{Tickets: slices.Clone(q.Tickets), Tombstones: slices.Clone(q.Tombstones), Token: q.Token}
			if got := next.Apply(r, env); got != want {
				t.Fatalf("%+v on %+v: got outcome %d, want %d", r, q, got, want)
			}
			if want != Applied {
				continue
			}
			isKept := func(ticket Ticket, id uint64) bool {
				return ticket.ID == id && validUntil[id] <= env.Clock+next.Lifetime()
			}
			if !slices.EqualFunc(next.Tickets, liveIDs(), isKept) {
				t.Fatalf("got %+v, want the tickets %v", next, liveIDs())
			}
			if next.Token < q.Token || (next.Token > q.Token) != (next.Holder() != q.Holder()) {
				t.Fatalf("the token does not follow the holder from %+v to %+v", q, next)
			}
			q = next
		}
	})
}
