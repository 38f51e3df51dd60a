package rawtable

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// A client compares its type with a table's record only once, but it can outlive the table. Another table may then
// have the same name and another codec. Each request of a client therefore carries a checksum of the formats that the
// client has verified, and a node refuses it if the catalog has others. A node needs none of this for its own tables,
// because a declared table cannot be dropped.

// verifiedFormat is a recorded format that a Table has accepted.
type verifiedFormat struct {
	// id is topology.Table.FormatID.
	id uint32
	// outdated makes the next call of each such Table verify it again.
	outdated atomic.Bool
}

// verifiedFormats has the format that was last verified for each name. Its methods may be called concurrently.
type verifiedFormats struct {
	mu     sync.RWMutex
	byName map[string]*verifiedFormat
}

// record notes that a Table has accepted a format. It marks any other format of that name as outdated.
func (f *verifiedFormats) record(table string, id uint32) *verifiedFormat {
	f.mu.Lock()
	defer f.mu.Unlock()
	if old := f.byName[table]; old != nil {
		if old.id == id && !old.outdated.Load() {
			return old
		}
		old.outdated.Store(true)
	}
	if f.byName == nil {
		f.byName = make(map[string]*verifiedFormat)
	}
	f.byName[table] = &verifiedFormat{id: id}
	return f.byName[table]
}

// sum returns the value for Request.Formats. It is 0 for a request that verifies a table, or uses an internal one.
func (f *verifiedFormats) sum(request *protocol.Request) (sum protocol.FormatSum) {
	if request.Op == protocol.OpDescribe {
		return 0
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	for table := range request.Tables {
		format := f.byName[table]
		if format == nil {
			return 0
		}
		sum = sum.Plus(format.id)
	}
	return sum
}

// markOutdated marks the formats of all tables in a request.
func (f *verifiedFormats) markOutdated(request *protocol.Request) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for table := range request.Tables {
		if format := f.byName[table]; format != nil {
			format.outdated.Store(true)
		}
	}
}

// formatTransport adds Request.Formats to the requests of a client.
type formatTransport struct {
	router.Transport
	formats *verifiedFormats
}

func (t formatTransport) Send(
	ctx context.Context, node string, request *protocol.Request, response *protocol.Response,
) error {
	request.Formats = t.formats.sum(request)
	err := t.Transport.Send(ctx, node, request, response)
	if err == nil && response.Status == protocol.StatusTableDropped {
		t.formats.markOutdated(request)
	}
	return err
}
