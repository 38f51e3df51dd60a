package raftstore

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// A node rejects any request, including a heartbeat, that carries another server's ID, and keeps the
// connection usable. It also refuses to send requests to a peer that cannot authenticate as the intended
// server.
func TestTransport_RejectsImpersonation(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		others := slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m == c.leader() })
		sender := c.leader().store
		receiver := others[0]
		victim := others[1].id.UUID()
		receiver.crash()
		receiver.authorize = func(_ net.Conn, uuids ...string) error {
			if slices.Contains(uuids, victim) {
				return errors.New("the certificate is for another server")
			}
			return nil
		}
		receiver.start()
		vote := &raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{
				ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(receiver.store.id), Addr: []byte(receiver.addr),
			}, Term: 1,
		}
		err := receiver.store.transport.RequestVote(raft.ServerID(victim), raft.ServerAddress(others[1].addr), vote,
			new(raft.RequestVoteResponse))
		if err == nil || !strings.Contains(err.Error(), "is not at") {
			t.Errorf("request to an unauthenticated peer: got %v, want an authentication error", err)
		}
		for _, tc := range []struct{ uuid, refusal string }{
			{string(sender.id), ""}, {victim, "another"}, {string(sender.id), ""},
		} {
			header := raft.RPCHeader{
				ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(tc.uuid), Addr: []byte(others[1].addr),
			}
			targetAddr := raft.ServerAddress(receiver.addr)
			for name, err := range map[string]error{ // the term is stale, so Raft ignores the requests
				"a heartbeat": sender.transport.AppendEntries(receiver.store.id, targetAddr,
					&raft.AppendEntriesRequest{RPCHeader: header, Term: 1}, new(raft.AppendEntriesResponse)),
				"entries": sender.transport.AppendEntries(receiver.store.id, targetAddr,
					&raft.AppendEntriesRequest{RPCHeader: header, Term: 1, PrevLogEntry: 1},
					new(raft.AppendEntriesResponse)),
				"a vote": sender.transport.RequestVote(receiver.store.id, targetAddr,
					&raft.RequestVoteRequest{RPCHeader: header, Term: 1}, new(raft.RequestVoteResponse)),
			} {
				if (err != nil) != (tc.refusal != "") || (err != nil && !strings.Contains(err.Error(), tc.refusal)) {
					t.Errorf("%s with sender ID %s: got %v, want %q", name, tc.uuid, err, tc.refusal)
				}
			}
		}
	})
}

// After Close returns, no goroutine serves a connection any more.
func TestClose_WaitsForConnectionHandlers(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 1, tuning{})
		m := c.members[0]
		preambleBytes := []byte("\x01\x24" + m.id.UUID() + "\x00") // version 1, a UUID and no cluster ID
		conn, err := c.net.listen("client:1").Dial(t.Context(), m.addr)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(preambleBytes); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		trans := m.store.transport
		m.crash()
		trans.Wait()
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Error("the connection is still open")
		}
	})
}

// No later commit prompts the leader to send the entry again, and Raft's own timer would take 2 to 4 s.
func TestReplication_ResumesRightAfterAShortOutage(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader := c.leader()
		follower := c.follower(leader)
		c.net.setPartitioned(follower.addr, true)
		if _, err := c.commitName(leader, "missed"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // the outage
		c.net.setPartitioned(follower.addr, false)

		healed := time.Now()
		c.waitUntil("the follower has the entry", func() bool { return appliedName(follower) == "missed" })
		if d := time.Since(healed); d > 600*time.Millisecond {
			t.Errorf("the entry arrived %v after the outage, want at most 600ms", d)
		}
	})
}

// The leader accepts no commit during a transfer, so the retries of an append must not keep a transfer from ending.
func TestTransferLeadership_EndsIfTheSuccessorStoresNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader, successor, other := c.members[0], c.members[1].store, c.members[2].store
		successor.transport.Intercept(func(_ context.Context, rpc raft.RPC) *raft.RPCResponse {
			if req, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && len(req.Entries) > 0 {
				return &raft.RPCResponse{Response: &raft.AppendEntriesResponse{}, Error: errors.New("on purpose")}
			}
			return nil
		})
		defer successor.transport.Intercept(successor.intercept)
		c.put(leader, "key", []byte("value"))
		for range 2 {
			err := leader.store.transferExcluding(t.Context(), map[raft.ServerID]bool{other.id: true})
			wantError(t, err, "transfer leadership")
			c.waitUntil("the leader commits again", func() bool {
				_, err := c.commitName(leader, "after the transfer")
				return err == nil
			})
		}
	})
}

// See canTransferTo.
func TestTransferLeadership_TriesALaggingVoterOnce(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		leader, successor, other := c.members[0], c.members[1].store, c.members[2].store
		transfer := func() error {
			return leader.store.transferExcluding(t.Context(), map[raft.ServerID]bool{other.id: true})
		}
		stall, endStall := context.WithCancel(t.Context())
		defer endStall()
		successor.StallWrites(stall.Done())
		c.put(leader, "key", []byte("value"))
		wantError(t, transfer(), "transfer leadership")
		began := time.Now()
		if wantError(t, transfer(), "transfer leadership"); time.Since(began) > 0 {
			t.Errorf("a second transfer to the lagging voter has blocked all commits for %v", time.Since(began))
		}
		endStall()
		c.waitUntil("a transfer to the voter that has caught up", func() bool { return transfer() == nil })
		c.waitUntil("the successor leads", successor.IsLeader)
	})
}
