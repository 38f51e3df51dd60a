package replog

import "testing"

// After a snapshot, a follower acknowledges entries that the primary has not sent. The acknowledgement may arrive
// before or after the primary learns that the transfer has ended.
func TestNextAppend_SkipsTheEntriesOfASnapshot(t *testing.T) {
	for _, ackArrivesFirst := range []bool{false, true} {
		primary := New(NewLog(Position{}), 0)
		primary.SetView(View{Epoch: 1, Primary: true, Session: 1, Members: []Member{{Node: "learner", Session: 2}}})
		inSnapshot := primary.Propose([]byte("in the snapshot")).Index
		last := primary.Propose([]byte("after the snapshot")).Index
		learner := primary.Followers()[0]
		primary.PreferSnapshot(learner)

		ack := &Ack{Epoch: 1, Session: 2, Match: inSnapshot}
		if ackArrivesFirst {
			primary.HandleAck(learner, ack)
		}
		primary.Probe(learner)
		primary.HandleAck(learner, ack)

		message, _ := primary.NextAppend(learner, last, 1<<20, 1<<20)
		if message.Prev.Index != inSnapshot || len(message.Entries) != 1 {
			t.Errorf("ackArrivesFirst=%v: got %d entries after index %d, want 1 after %d",
				ackArrivesFirst, len(message.Entries), message.Prev.Index, inSnapshot)
		}
	}
}
