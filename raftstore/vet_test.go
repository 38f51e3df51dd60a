package raftstore

import (
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// sent is what a server called u-1 sends.
var sent = raft.RPCHeader{ID: []byte("u-1")}

// written are the types of entries that a node writes.
var written = []raft.LogType{raft.LogCommand, raft.LogNoop, raft.LogBarrier, raft.LogConfiguration}

func appending(prev, term uint64, entries ...*raft.Log) raft.RPC {
	return raft.RPC{
		Command: &raft.AppendEntriesRequest{RPCHeader: sent, PrevLogEntry: prev, Term: term, Entries: entries},
	}
}

func TestOnlyWhatNodesSendReachesRaft(t *testing.T) {
	t.Parallel()
	v := Config{Speaks: func(_ net.Conn, uuids ...string) error {
		if uuids[0] != string(sent.ID) {
			return errors.New("it is another")
		}
		return nil
	}}
	conf := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "u-2", Address: "u-2@h:2"}}})
	for name, c := range map[string]struct {
		rpc    raft.RPC
		passes bool
	}{
		"nothing new": {appending(4, 9), true},
		"an entry":    {appending(4, 9, &raft.Log{Index: 5, Term: 9}), true},
		"a configuration": {
			appending(4, 9, &raft.Log{Index: 5, Term: 9, Type: raft.LogConfiguration, Data: conf}), true,
		},
		"an entry of a term next": {appending(4, 9, &raft.Log{Index: 5, Term: 10}), false},
		"an entry that was there": {appending(4, 9, &raft.Log{Index: 4, Term: 9}), false},
		"a snapshot": {
			raft.RPC{Command: &raft.InstallSnapshotRequest{
				RPCHeader: sent, SnapshotVersion: raft.SnapshotVersionMax, Configuration: conf,
			}}, true,
		},
		"a snapshot of the next version": {
			raft.RPC{Command: &raft.InstallSnapshotRequest{
				RPCHeader: sent, SnapshotVersion: raft.SnapshotVersionMax + 1, Configuration: conf,
			}}, false,
		},
		"a vote": {raft.RPC{Command: &raft.RequestVoteRequest{RPCHeader: sent, Term: 9}}, true},
		"another's vote": {
			raft.RPC{Command: &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte("u-2")}, Term: 9}}, false,
		},
		"a vote for nobody": {raft.RPC{Command: &raft.RequestVoteRequest{Term: 9}}, false},
	} {
		answer, err := v.vet(&inbound{}, c.rpc)
		if (err == nil) != c.passes || answer == nil {
			t.Errorf("%s: answered with %v, %v; it should reach raft: %v", name, answer, err, c.passes)
		}
	}
}

// TestTypesOfEntries: raft gets those that nodes write.
func TestTypesOfEntries(t *testing.T) {
	t.Parallel()
	conf := raft.EncodeConfiguration(raft.Configuration{})
	for kind := range 256 {
		e := &raft.Log{Index: 1, Term: 1, Type: raft.LogType(kind), Data: conf}
		if err := vetEntry(e, 1, 1); (err == nil) != slices.Contains(written, e.Type) {
			t.Errorf("type %d: %v", kind, err)
		}
	}
}

// TestWhatCannotBeReadIsRefused, whatever reads it does about it.
func TestWhatCannotBeReadIsRefused(t *testing.T) {
	t.Parallel()
	wantError(t, vetConfiguration([]byte("no configuration")), "cannot be read", "decode")
	if err := vetConfiguration(raft.EncodeConfiguration(raft.Configuration{})); err != nil {
		t.Error(err)
	}
}

// TestACopyHasNoVote: a candidate is heard only from where its server lives.
func TestACopyHasNoVote(t *testing.T) {
	t.Parallel()
	v := &Config{Elsewhere: func(uuid, addr string) bool { return uuid == "u-1" && addr != "a:1" }}
	for _, tc := range []struct {
		uuid, addr string
		refused    bool
	}{{"u-1", "a:1", false}, {"u-1", "b:1", true}, {"u-2", "b:1", false}} {
		from := raft.RPCHeader{ID: []byte(tc.uuid), Addr: []byte(tc.addr)}
		for _, c := range []any{
			&raft.RequestVoteRequest{RPCHeader: from}, &raft.RequestPreVoteRequest{RPCHeader: from},
		} {
			if err := v.candidate(raft.RPC{Command: c}); (err != nil) != tc.refused {
				t.Errorf("%T of %s from %s: %v, refused should be %v", c, tc.uuid, tc.addr, err, tc.refused)
			}
		}
		if err := v.candidate(raft.RPC{Command: &raft.AppendEntriesRequest{RPCHeader: from}}); err != nil {
			t.Errorf("entries of %s from %s: %v", tc.uuid, tc.addr, err)
		}
	}
}

// TestAServerSpeaksForItself: whatever it says on a connection in the name of another is
// refused, heartbeats too, and the connection goes on. Nor does it answer for another.
func TestAServerSpeaksForItself(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		others := slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m == c.leader() })
		from, to, victim := c.leader().store, others[0], others[1].id.UUID()
		to.end()
		to.speaks = func(_ net.Conn, uuids ...string) error {
			if slices.Contains(uuids, victim) {
				return errors.New("its certificate is for another")
			}
			return nil
		}
		to.start()
		vote := &raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{
				ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(to.store.id), Addr: []byte(to.addr),
			}, Term: 1,
		}
		err := to.store.trans.RequestVote(raft.ServerID(victim), raft.ServerAddress(others[1].addr), vote,
			new(raft.RequestVoteResponse))
		if err == nil || !strings.Contains(err.Error(), "is not at") {
			t.Errorf("somebody who answers in another's name is heard: %v", err)
		}
		for _, tc := range []struct{ uuid, refusal string }{
			{string(from.id), ""}, {victim, "another"}, {string(from.id), ""},
		} {
			h := raft.RPCHeader{
				ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(tc.uuid), Addr: []byte(others[1].addr),
			}
			at := raft.ServerAddress(to.addr)
			for name, err := range map[string]error{ // of a term that is over, so that raft does nothing
				"a heartbeat": from.trans.AppendEntries(to.store.id, at,
					&raft.AppendEntriesRequest{RPCHeader: h, Term: 1}, new(raft.AppendEntriesResponse)),
				"entries": from.trans.AppendEntries(to.store.id, at,
					&raft.AppendEntriesRequest{RPCHeader: h, Term: 1, PrevLogEntry: 1},
					new(raft.AppendEntriesResponse)),
				"a vote": from.trans.RequestVote(to.store.id, at, &raft.RequestVoteRequest{RPCHeader: h, Term: 1},
					new(raft.RequestVoteResponse)),
			} {
				if (err != nil) != (tc.refusal != "") || err != nil && !strings.Contains(err.Error(), tc.refusal) {
					t.Errorf("%s in the name of %s: %v, want %q", name, tc.uuid, err, tc.refusal)
				}
			}
		}
	})
}
