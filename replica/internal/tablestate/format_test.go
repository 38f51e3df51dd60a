package tablestate

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

func TestEntriesAndStorage_MatchTheGoldenFiles(t *testing.T) {
	n := newSampleNode(t)
	var keysAndValues [][]byte
	for _, key := range slices.Sorted(maps.Keys(n.disk.Store)) {
		keysAndValues = append(keysAndValues, []byte(key), n.disk.Store[key])
	}
	golden.Binary(t, "testdata/v1-storage.golden", keysAndValues...)

	// The last entry expires a record.
	n.AdvanceClocks(2 * time.Second)
	n.submit(protocol.Request{Op: protocol.OpGet, PartitionCount: 1, Keys: []protocol.Key{{Table: "t", Name: "a"}}})
	var entries [][]byte
	for _, entry := range n.partitions[0].Log().Entries(0, n.partitions[0].LastIndex(), math.MaxInt) {
		entries = append(entries, entry.Data)
	}
	golden.Binary(t, "testdata/v1-log-entries.golden", entries...)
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

		cluster := enginetest.Topology("a")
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
