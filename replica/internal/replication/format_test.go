package replication_test

import (
	"errors"
	"reflect"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

func sampleSnapshotHeader() *replication.SnapshotHeader {
	layout := format.Layout{InitialPartitions: 3, Partitions: 6, Buckets: 768}
	return &replication.SnapshotHeader{Partition: 5, Session: 300, Span: layout.Span(5)}
}

func TestFormats_MatchTheGoldenFiles(t *testing.T) {
	golden.Binary(t, "testdata/v1-log-batches.golden", newSampleNode(t).Log...)

	_, follower, packets := newSamplePair(t)
	gap := replog.Append{Epoch: 1, Session: 1, Round: 4, Prev: replog.Position{Epoch: 1, Index: 9}}
	follower.must(follower.Receive("a", gap.AppendTo([]byte{format.Version, 0, replication.MessageAppend})))
	rejection := follower.AppendMessages("a", nil)
	golden.Binary(t, "testdata/v1-packets.golden", append(packets, rejection)...)

	golden.Binary(t, "testdata/v1-snapshot-header.golden", sampleSnapshotHeader().AppendTo(nil))
	golden.Constants(t, "testdata/v1-message-kinds.golden", "messages.go", "message")
}

func TestCheckpoint_MatchesTheGoldenFile(t *testing.T) {
	early, late := replog.Position{Epoch: 1, Index: 2}, replog.Position{Epoch: 3, Index: 4}
	replaying := format.AppliedState{Position: early, Clock: 5, Revision: 6, ReplayUntil: late}
	golden.Binary(t, "testdata/v1-checkpoint.golden", newSampleNode(t).Checkpoint(), replaying.Encode())
	if got, err := format.DecodeAppliedState(replaying.Encode()); got != replaying || err != nil {
		t.Errorf("decoded %+v, %v; want %+v", got, err, replaying)
	}
}

func TestFormats_RefuseUnknownVersions(t *testing.T) {
	n := newSampleNode(t)
	_, follower, packets := newSamplePair(t)
	for name, test := range map[string]struct {
		encoded []byte
		decode  func([]byte) error
	}{
		"log batch":  {n.Log[0], new(replication.Recovery).Replay},
		"packet":     {packets[0], func(b []byte) error { return follower.Receive("a", b) }},
		"checkpoint": {n.Checkpoint(), new(replication.Recovery).SetCheckpoint},
		"snapshot header": {sampleSnapshotHeader().AppendTo(nil), func(b []byte) error {
			_, err := replication.NewIncomingSnapshot(b)
			return err
		}},
		"storage": {n.Store[string(format.LayoutKey)], func(b []byte) error {
			_, err := recoverNode(t, "a", new(replication.Recovery), enginetest.Store{string(format.LayoutKey): b})
			return err
		}},
	} {
		for found, want := range map[byte]error{
			0: version.ErrIncompatible, format.Version: nil, format.Version + 1: version.ErrIncompatible,
		} {
			if err := test.decode(append([]byte{found}, test.encoded[1:]...)); !errors.Is(err, want) {
				t.Errorf("%s of version %d: got %v, want %v", name, found, err, want)
			}
		}
		for _, truncated := range [][]byte{{}, test.encoded[:len(test.encoded)-1]} {
			if err := test.decode(truncated); !errors.Is(err, wire.ErrMalformed) {
				t.Errorf("%s truncated to %d bytes: got %v, want ErrMalformed", name, len(truncated), err)
			}
		}
	}
}

func TestSnapshotHeader_SurvivesARoundTrip(t *testing.T) {
	want := sampleSnapshotHeader()
	got, err := replication.NewIncomingSnapshot(want.AppendTo(nil))
	if err != nil || !reflect.DeepEqual(&got.SnapshotHeader, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}
