package tablestate

import (
	"errors"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv/kvtest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

func sampleSnapshotHeader() *replication.SnapshotHeader {
	layout := format.Layout{InitialPartitions: 3, Partitions: 6, Buckets: 768}
	return &replication.SnapshotHeader{Partition: 5, Session: 300, Span: layout.Span(5)}
}

func TestFormats_MatchTheGoldenFiles(t *testing.T) {
	n := newSampleNode(t)
	var keysAndValues [][]byte
	for _, key := range slices.Sorted(maps.Keys(n.store)) {
		keysAndValues = append(keysAndValues, []byte(key), n.store[key])
	}
	golden.Binary(t, "testdata/v1-storage.golden", keysAndValues...)
	golden.Binary(t, "testdata/v1-log-batches.golden", n.batches...)

	// The last entry expires a record.
	n.AdvanceClocks(2 * time.Second)
	n.submit(protocol.Request{Op: protocol.OpGet, PartitionCount: 1, Keys: []protocol.Key{{Table: "t", Name: "a"}}})
	var entries [][]byte
	for _, entry := range n.partitions[0].Log().Entries(0, n.partitions[0].LastIndex(), math.MaxInt) {
		entries = append(entries, entry.Data)
	}
	golden.Binary(t, "testdata/v1-log-entries.golden", entries...)

	_, follower, packets := newSamplePair(t)
	gap := replog.Append{Epoch: 1, Session: 1, Round: 4, Prev: replog.Position{Epoch: 1, Index: 9}}
	follower.must(follower.Receive("a", gap.AppendTo([]byte{format.Version, 0, 1})))
	rejection := follower.AppendMessages("a", nil)
	golden.Binary(t, "testdata/v1-packets.golden", append(packets, rejection)...)

	golden.Binary(t, "testdata/v1-snapshot-header.golden", sampleSnapshotHeader().AppendTo(nil))

	golden.Constants(t, "testdata/v1-key-kinds.golden", "../format/layout.go", "Kind")
	golden.Constants(t, "testdata/v1-change-kinds.golden", "../format/entry.go", "Change")
	golden.Constants(t, "testdata/v1-message-kinds.golden", "../replication/messages.go", "message")
}

func TestFormats_RefuseUnknownVersions(t *testing.T) {
	n := newSampleNode(t)
	_, follower, packets := newSamplePair(t)
	for name, test := range map[string]struct {
		encoded []byte
		decode  func([]byte) error
	}{
		"log batch": {n.batches[0], new(replication.Recovery).Replay},
		"packet":    {packets[0], func(b []byte) error { return follower.Receive("a", b) }},
		"snapshot header": {sampleSnapshotHeader().AppendTo(nil), func(b []byte) error {
			_, err := replication.NewIncomingSnapshot(b)
			return err
		}},
		"storage": {n.store[string(format.LayoutKey)], func(b []byte) error {
			_, err := recoverNode(t, "a", new(replication.Recovery), kvtest.Store{string(format.LayoutKey): b})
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

func TestRecovery_RestoresTheLogAndTheAppliedState(t *testing.T) {
	n := newSampleNode(t)
	var recovery replication.Recovery
	for _, batch := range n.batches {
		n.must(recovery.Replay(batch))
	}
	e, err := recoverNode(t, "a", &recovery, n.store)
	n.must(err)
	got, want := e.Node.Status(), n.Node.Status()
	sameUsage := got.RetainedBytes == want.RetainedBytes && got.UnappliedBytes == want.UnappliedBytes
	if *e.partitions[0].Applied() != *n.partitions[0].Applied() || !sameUsage {
		t.Errorf("recovered %+v, want %+v", got, want)
	}
}

// The test uses the longest numbers, and replaces records that are in the expiry index.
func TestWriteSize_BoundsTheEntry(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		// Short keys leave the least margin.
		longest := rapid.SampledFrom([]int{0, math.MaxInt}).Draw(t, "longest")
		length := func(limit int) int {
			return min(limit, longest, rapid.SampledFrom([]int{0, 1, 128, limit}).Draw(t, "length"))
		}
		text := func(limit int) string { return strings.Repeat("x", length(limit)) }
		key := func(i int) protocol.Key {
			name := strconv.Itoa(i) + text(protocol.MaxKeyBytes-1)
			return protocol.Key{Table: text(protocol.MaxTableBytes), Name: name}
		}
		request := writeRequest(protocol.Call{})
		w := &request.Write
		w.Scope = key(0)
		w.Calls = nil
		for i := range rapid.IntRange(1, 3).Draw(t, "calls") {
			w.Calls = append(w.Calls, protocol.Call{
				ID: protocol.CallID{byte(i)}, Epoch: 1, Fingerprint: math.MaxUint64,
				Result: make([]byte, length(protocol.MaxRememberedResultBytes+i)),
			})
			if rapid.Bool().Draw(t, "idempotent") {
				w.Calls[i].IdempotencyKey = strconv.Itoa(i) + text(protocol.MaxIdempotencyKeyBytes-1)
			}
		}
		old := writeRequest(protocol.Call{ID: protocol.CallID{0xff}})
		for i := range rapid.IntRange(0, 9).Draw(t, "mutations") {
			m := protocol.Mutation{Key: key(i), TTL: protocol.MaxTTL}
			old.Write.Mutations = append(old.Write.Mutations, m)
			m.Value = make([]byte, length(1<<16))
			m.Delete = rapid.Bool().Draw(t, "delete")
			w.Mutations = append(w.Mutations, m)
		}

		cluster := singleTopology("a")
		cluster.Offsets.Revision = 1 << 63
		n := newSingleNode(t, "a", cluster)
		n.AdvanceClocks(1 << 62)
		n.submit(old)
		if op := n.submit(request); op.Response.Status != protocol.StatusOK {
			t.Fatalf("the write failed: %+v", op.Response)
		}
		p := n.partitions[0]
		if size := p.Log().Bytes(p.LastIndex()-1, p.LastIndex()) - replog.EntryOverhead; size > w.Size() {
			t.Fatalf("the entry has %d bytes, but Size is %d", size, w.Size())
		}
	})
}
