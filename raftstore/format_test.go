package raftstore

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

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
	golden.Constants(t, "testdata/v1-transport-kinds.golden", "transport_client.go", "rpc")
}

// TestLoadIdentity_ReadsFormat2 covers reading.
func TestIdentity_MatchesTheGoldenFile(t *testing.T) {
	t.Parallel()
	identity, err := ReadIdentity(t.TempDir(), "node-7")
	if err != nil {
		t.Fatal(err)
	}
	err = identity.update(func(record *identityRecord) {
		*record = identityRecord{
			Format: identityFormat, UUID: "6f1c2a8e-0d3b-4f57-9c1e-2b7a5d9e4c10", NodeID: "node-7", ClusterID: "c-1",
			Incarnation: 41, Partitions: 16, ClusterVersion: 1,
		}
	})
	content, readErr := os.ReadFile(identity.path("identity.json"))
	if err := errors.Join(err, readErr, identity.Close()); err != nil {
		t.Fatal(err)
	}
	golden.Format(t, "testdata/identity-2.json", content)
}

func sampleConfiguration() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{
		{Suffrage: raft.Voter, ID: "u-1", Address: serverAddress("u-1", "a:1")},
		{Suffrage: raft.Nonvoter, ID: "u-2", Address: serverAddress("u-2", "b:1")},
	}}
}

// TestLogFormat_ReadsVersion1 and the DataDirs in replica/testdata/releases cover reading.
func TestStorage_MatchesTheGoldenFiles(t *testing.T) {
	t.Parallel()
	tail := tailRecord(5)
	golden.Binary(t, fmt.Sprintf("testdata/v%d-log.golden", logFormat),
		appendChecksum(&raft.Log{Index: 5, Term: 2, Data: []byte("data")}).Extensions,
		tail.Data, tail.Extensions,
		appendValueChecksum(keyTerm, []byte{7: 2}),
		keyUUID, keyFormat, keySnapshot)
	meta := &raft.SnapshotMeta{Index: 5, Term: 2, Configuration: sampleConfiguration(), ConfigurationIndex: 3}
	golden.Binary(t, "testdata/v1-snapshot-header.golden", snapshotHeader(meta))
}
