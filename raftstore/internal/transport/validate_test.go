package transport

import (
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// testHeader is the header of a request from server u-1.
var testHeader = raft.RPCHeader{ID: []byte("u-1")}

func appendRequest(prev, term uint64, entries ...*raft.Log) raft.RPC {
	return raft.RPC{
		Command: &raft.AppendEntriesRequest{RPCHeader: testHeader, PrevLogEntry: prev, Term: term, Entries: entries},
	}
}

// validConfiguration is the encoded configuration of a cluster with one voter.
var validConfiguration = raft.EncodeConfiguration(raft.Configuration{
	Servers: []raft.Server{{ID: "u-2", Address: "u-2@h:2"}},
})

// appendOfType returns a valid request with one entry of the given type.
func appendOfType(kind raft.LogType) raft.RPC {
	return appendRequest(4, 9, &raft.Log{Index: 5, Term: 9, Type: kind, Data: validConfiguration})
}

// validSnapshot returns a valid request to install a snapshot.
func validSnapshot() raft.RPC {
	return raft.RPC{Command: &raft.InstallSnapshotRequest{
		RPCHeader: testHeader, SnapshotVersion: raft.SnapshotVersionMax, Configuration: validConfiguration,
	}}
}

func TestValidateRequest_ChecksProtocolAndSender(t *testing.T) {
	t.Parallel()
	config := Config{AuthorizePeer: func(_ net.Conn, uuids ...string) error {
		if uuids[0] != string(testHeader.ID) {
			return errors.New("the certificate names another server")
		}
		return nil
	}}
	vote := func(from raft.RPCHeader) raft.RPC {
		return raft.RPC{Command: &raft.RequestVoteRequest{RPCHeader: from, Term: 9}}
	}
	for name, tc := range map[string]struct {
		rpc      raft.RPC
		accepted bool
	}{
		"no entries": {appendRequest(4, 9), true},
		"consecutive entries": {
			appendRequest(4, 9, &raft.Log{Index: 5, Term: 8}, &raft.Log{Index: 6, Term: 9}), true,
		},
		"command":               {appendOfType(raft.LogCommand), true},
		"no-op":                 {appendOfType(raft.LogNoop), true},
		"barrier":               {appendOfType(raft.LogBarrier), true},
		"configuration":         {appendOfType(raft.LogConfiguration), true},
		"snapshot":              {validSnapshot(), true},
		"vote":                  {vote(testHeader), true},
		"entry of a later term": {appendRequest(4, 9, &raft.Log{Index: 5, Term: 10}), false},
		"vote of another ID":    {vote(raft.RPCHeader{ID: []byte("u-2")}), false},
		"vote without an ID":    {vote(raft.RPCHeader{Addr: []byte("h:1")}), false},
	} {
		response, err := config.validateRequest(&inbound{}, tc.rpc)
		if (err == nil) != tc.accepted || response == nil {
			t.Errorf("%s: got %v, %v; want accepted = %v", name, response, err, tc.accepted)
		}
	}
}

// The tests below use valid requests only. Each changes the protocol so that it excludes the request.

func TestProtocol_RejectsEntryAtAnotherIndex(t *testing.T) {
	t.Parallel()
	entry := &raft.Log{Index: 5, Term: 9}
	wantError(t, currentProtocol.checkEntry(entry, 4, 9), "should have index 4")
	wantError(t, currentProtocol.checkEntry(entry, 6, 9), "should have index 6")
}

func TestProtocol_RejectsUnlistedEntryType(t *testing.T) {
	t.Parallel()
	for i, kind := range currentProtocol.entryTypes {
		p := currentProtocol
		p.entryTypes = slices.Delete(slices.Clone(p.entryTypes), i, i+1)
		_, err := p.check(appendOfType(kind))
		wantError(t, err, "is not written by any version")
	}
}

func TestProtocol_RejectsOtherSnapshotVersion(t *testing.T) {
	t.Parallel()
	for _, version := range []raft.SnapshotVersion{raft.SnapshotVersionMax - 1, raft.SnapshotVersionMax + 1} {
		p := currentProtocol
		p.snapshotVersion = version
		_, err := p.check(validSnapshot())
		wantError(t, err, "this node supports version")
	}
}

func TestProtocol_ReportsDecoderFailure(t *testing.T) {
	t.Parallel()
	p := currentProtocol
	p.decodeConfiguration = func([]byte) raft.Configuration { panic("stand-in decoder failed") }
	for _, rpc := range []raft.RPC{appendOfType(raft.LogConfiguration), validSnapshot()} {
		_, err := p.check(rpc)
		wantError(t, err, "cannot be read", "stand-in decoder failed")
	}
}

// A vote request is accepted only from the address at which its server is known to be alive.
func TestCheckCandidate_RejectsCopiedDataDir(t *testing.T) {
	t.Parallel()
	config := &Config{AliveElsewhere: func(uuid, addr string) bool { return uuid == "u-1" && addr != "a:1" }}
	for _, tc := range []struct {
		uuid, addr string
		refused    bool
	}{{"u-1", "a:1", false}, {"u-1", "b:1", true}, {"u-2", "b:1", false}} {
		from := raft.RPCHeader{ID: []byte(tc.uuid), Addr: []byte(tc.addr)}
		for _, req := range []any{
			&raft.RequestVoteRequest{RPCHeader: from}, &raft.RequestPreVoteRequest{RPCHeader: from},
		} {
			if err := config.checkCandidate(raft.RPC{Command: req}); (err != nil) != tc.refused {
				t.Errorf("%T of %s from %s: got %v, want rejected = %v", req, tc.uuid, tc.addr, err, tc.refused)
			}
		}
		if err := config.checkCandidate(raft.RPC{Command: &raft.AppendEntriesRequest{RPCHeader: from}}); err != nil {
			t.Errorf("entries of %s from %s: %v", tc.uuid, tc.addr, err)
		}
	}
}

// wantError checks that err is not nil and contains all the given substrings.
func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want one that contains %q", parts)
	}
	for _, p := range parts {
		if !strings.Contains(err.Error(), p) {
			t.Errorf("error %q does not contain %q", err, p)
		}
	}
}
