package tablehttp

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// cursorWithWrites returns a cursor for partitions that have each had up to the given number of writes.
func cursorWithWrites(partitions int, writes uint64) watch.Cursor {
	random := rand.New(rand.NewPCG(1, 2))
	offsets := make([]watch.Offset, partitions)
	for i := range offsets {
		offsets[i].Position = replog.Position{Epoch: 1, Index: 1 + random.Uint64N(writes+1)}
	}
	return watch.NewCursor("c-1", protocol.Range{Table: "orders"}, offsets)
}

func idOf(cursor watch.Cursor, maxBytes int) string {
	line := appendIDLine(nil, new(watch.CursorEncoder), cursor, maxBytes)
	return strings.TrimSuffix(strings.TrimPrefix(string(line), "id: "), "\n")
}

func TestEventID_FitsInTheRequestThatResumes(t *testing.T) {
	for _, test := range []struct {
		partitions int
		writes     uint64
		nodeAPI    bool
		resumes    bool
	}{
		{2048, 1 << 20, true, true},
		{topology.MaxPartitions, 0, true, true},
		{4096, 1 << 30, true, false},
		{topology.MaxPartitions, 1 << 30, false, true},
	} {
		ctx, limit := t.Context(), 1<<20
		if test.nodeAPI {
			ctx, limit = context.WithValue(ctx, nodeAPIKey{}, true), 16<<10
		}
		want := cursorWithWrites(test.partitions, test.writes)
		id := idOf(want, maxEventIDBytes(httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)))
		if len(id) > limit || (id != resyncEventID) != test.resumes {
			t.Errorf("%+v: got the ID %.20s with %d bytes", test, id, len(id))
		}
		var got watch.Cursor
		if err := got.UnmarshalText([]byte(id)); test.resumes && !reflect.DeepEqual(got, want) {
			t.Errorf("%+v: the ID is not the cursor: %v", test, err)
		}
	}
	tooMany := new(watch.CursorEncoder).AppendCompressedText(nil, cursorWithWrites(topology.MaxPartitions+1, 0))
	if err := new(watch.Cursor).UnmarshalText(tooMany); !errors.Is(err, tableerr.ErrInvalid) {
		t.Errorf("got %v for too many partitions, want ErrInvalid", err)
	}
}
