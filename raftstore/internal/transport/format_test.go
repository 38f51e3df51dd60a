package transport

import (
	"bufio"
	"bytes"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

// FuzzPreamble checks that readPreamble accepts only a preamble for this node and cluster.
func FuzzPreamble(f *testing.F) {
	preambleBytes := func(uuid, clusterID string) []byte {
		b, err := encodePreamble(uuid, clusterID)
		if err != nil {
			f.Fatal(err)
		}
		return b
	}
	f.Add(preambleBytes("u-1", "c-1"))
	f.Add(preambleBytes("u-1", ""))
	f.Add(preambleBytes("u-2", "c-1"))
	f.Add(preambleBytes("u-1", "c-2"))
	f.Add([]byte{2})
	f.Add([]byte{preambleVersion, 255})
	f.Fuzz(func(t *testing.T, b []byte) {
		err := readPreamble(bytes.NewReader(b), "u-1", "c-1")
		fuzz.CheckAllocations(t, len(b), 16, func() { _ = readPreamble(bytes.NewReader(b), "u-1", "c-1") })
		wantAccepted := bytes.HasPrefix(b, preambleBytes("u-1", "c-1")) || bytes.HasPrefix(b, preambleBytes("u-1", ""))
		if (err == nil) != wantAccepted {
			t.Errorf("readPreamble(%q) = %v, want accepted = %v", b, err, wantAccepted)
		}
	})
}

// The messages are types of package raft, so the golden files also detect a change in a new version of it.
func TestTransport_MatchesTheGoldenFiles(t *testing.T) {
	t.Parallel()
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("u-1"), Addr: []byte("a:1")}
	entry := &raft.Log{Index: 5, Term: 2, Data: []byte("data"), AppendedAt: time.Unix(1, 0).UTC()}
	preamble, err := encodePreamble("u-2", "c-1")
	if err != nil {
		t.Fatal(err)
	}
	messages := [][]byte{preamble}
	for kind, call := range []struct{ request, response any }{
		rpcAppendEntries: {
			&raft.AppendEntriesRequest{
				RPCHeader: header, Term: 2, PrevLogEntry: 4, PrevLogTerm: 1, Entries: []*raft.Log{entry},
				LeaderCommitIndex: 3,
			},
			&raft.AppendEntriesResponse{RPCHeader: header, Term: 2, LastLog: 5, Success: true},
		},
		rpcRequestVote: {
			&raft.RequestVoteRequest{RPCHeader: header, Term: 2, LastLogIndex: 5, LastLogTerm: 1},
			&raft.RequestVoteResponse{RPCHeader: header, Term: 2, Granted: true},
		},
		rpcInstallSnapshot: {
			&raft.InstallSnapshotRequest{
				RPCHeader: header, SnapshotVersion: raft.SnapshotVersionMax, Term: 2, LastLogIndex: 5, LastLogTerm: 1,
				Configuration: raft.EncodeConfiguration(sampleConfiguration()), ConfigurationIndex: 3, Size: 9,
			},
			&raft.InstallSnapshotResponse{RPCHeader: header, Term: 2, Success: true},
		},
		rpcTimeoutNow: {&raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{RPCHeader: header}},
		rpcRequestPreVote: {
			&raft.RequestPreVoteRequest{RPCHeader: header, Term: 2, LastLogIndex: 5, LastLogTerm: 1},
			&raft.RequestPreVoteResponse{RPCHeader: header, Term: 2, Granted: true},
		},
	} {
		buffer := bytes.NewBuffer([]byte{byte(kind)})
		reader := bufio.NewReader(buffer)
		encoder, decoder := newCodec(buffer, reader)
		encoder.MustEncode(call.request)
		messages = append(messages, bytes.Clone(buffer.Bytes()))
		if got, err := readRequest(reader, decoder); err != nil || !reflect.DeepEqual(got.Command, call.request) {
			t.Errorf("got %+v, %v; want %+v", got.Command, err, call.request)
		}
		encoder.MustEncode("") // the text of the error
		encoder.MustEncode(call.response)
		messages = append(messages, buffer.Bytes())
	}
	golden.Binary(t, "testdata/v1-transport.golden", messages...)
	golden.Constants(t, "testdata/v1-transport-kinds.golden", "client.go", "rpc")
}

func sampleConfiguration() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{
		{Suffrage: raft.Voter, ID: "u-1", Address: ServerAddress("u-1", "a:1")},
		{Suffrage: raft.Nonvoter, ID: "u-2", Address: ServerAddress("u-2", "b:1")},
	}}
}

// A length that overflowed its byte would make the preamble name a different server.
func TestPreamble_RejectsOverlongID(t *testing.T) {
	t.Parallel()
	_, err := encodePreamble(strings.Repeat("u", 256), "")
	if err == nil || !strings.Contains(err.Error(), "256 bytes, at most 255") {
		t.Errorf("got %v, want a length error", err)
	}
}
