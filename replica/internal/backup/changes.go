package backup

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// Changes
//
// Suppose that a reader sends the positions of 64 partitions, and the topology version 70 of its last response:
//
//  1. The node waits until it has version 70, and reads one page from the log of each partition; see round.go.
//  2. The newest page comes from a primary with version 72, so the node waits for that version too.
//  3. It looks for a split, a drop, a restore or a loss after version 70. If there is one, it responds without pages.
//
// A primary logs the consequences of such an event only after it has the event's version. A response with pages
// therefore has no entry from after one.
//
// A reader that sets ChangesRequest.Continues gets its pages after a drop, a restore or a loss too, because the other
// tables and partitions are not affected. The response says which ones are.

const (
	// changesTimeout limits a request for changes. roundTimeout leaves it the time for step 2.
	changesTimeout = 5 * time.Second
	roundTimeout   = 4 * time.Second
	// maxChangesBytes limits the JSON form of a response. The endpoint allows 8 MiB, including its envelope. The
	// largest page has less than 6 MiB in that form.
	maxChangesBytes = 8<<20 - 64<<10
	// pageOverhead exceeds the JSON form of a page without its entries and its gap.
	pageOverhead = 192
)

// exportChanges returns the JSON form of the response to a request for changes.
func (m *Manager) exportChanges(ctx context.Context, request tablebackup.ChangesRequest) (json.RawMessage, error) {
	// The router checks each page too, but a denied page would look like a partition that does not respond.
	if err := policy.Authorize(ctx, protocol.OpReadLog, protocol.Key{}); err != nil {
		return nil, err
	}
	if (request.Version == 0) != (len(request.Positions) == 0) {
		return nil, fmt.Errorf("%w: the cursor is malformed: pass both a version and positions, or neither",
			tableerr.ErrInvalid)
	}
	roundCtx, cancelRound := context.WithTimeout(ctx, roundTimeout)
	defer cancelRound()
	ctx, cancel := context.WithTimeout(ctx, changesTimeout)
	defer cancel()

	t, err := m.topologyAfter(roundCtx, max(request.Version, 1))
	if err != nil && request.Version > 0 {
		return nil, fmt.Errorf("%w: if the cluster runs on older copies of its volumes, start a new archive", err)
	} else if err != nil {
		return nil, err
	}
	known := request
	if request.Version == 0 {
		known.Version, known.Positions = t.Version, make([]tablebackup.Position, len(t.Partitions))
		known.Continues = false // The first positions must follow every event up to the response's version.
	}
	var read roundResult
	if findInterruption(t, known) == "" {
		read = m.readRound(roundCtx, t, readerOf(request), known.Positions)
		if t, err = m.topologyAfter(ctx, read.version); err != nil {
			return nil, err
		}
	}

	changes := tablebackup.Changes{Format: tablebackup.Version, Version: t.Version, Partitions: len(t.Partitions)}
	changes.Lost = lostPartitions(t, known)
	if t.Version != request.Version {
		changes.Catalog = &tablebackup.Catalog{Hash: t.Hash, Dropped: droppedTables(t, known)}
		for _, table := range t.Tables {
			changes.Catalog.Tables = append(changes.Catalog.Tables, *table)
		}
		changes.EmptyMachine = m.machines.EmptyArchive(len(t.Partitions))
	}
	if interruption := findInterruption(t, known); interruption != "" {
		read = roundResult{}
		if request.Version == 0 {
			read.isFull = true // The reader has nothing to lose, and asks again for positions after the event.
		} else {
			changes.Interruption = interruption
		}
	}
	return encodeChanges(changes, read)
}

// topologyAfter returns a bootstrapped topology with at least the given version.
func (m *Manager) topologyAfter(ctx context.Context, version uint64) (*topology.Topology, error) {
	if err := m.host.WaitVersion(ctx, version); err != nil {
		return nil, tableerr.Outcome(false, fmt.Errorf("wait for topology version %d: %w", version, err))
	}
	t := m.host.Topology()
	if !t.Bootstrapped() {
		return nil, fmt.Errorf("%w: the cluster has no partitions yet: start its other nodes", topology.ErrUnavailable)
	}
	return t, nil
}

// findInterruption describes an event that t has and the reader has not seen, and after which the reader cannot
// continue. It returns "" if there is none.
func findInterruption(t *topology.Topology, known tablebackup.ChangesRequest) string {
	if len(t.Partitions) != len(known.Positions) {
		return fmt.Sprintf("the partitions have changed from %d to %d", len(known.Positions), len(t.Partitions))
	}
	if len(t.DroppedTables) == topology.MaxDroppedTables && t.DroppedTables[0].Index > known.Version {
		return "more tables were dropped than the cluster remembers"
	}
	if known.Continues {
		return ""
	}
	if lost := lostPartitions(t, known); len(lost) > 0 {
		return t.Partitions[lost[0]].ID + " may have lost acknowledged writes"
	}
	for _, table := range t.Tables {
		if table.RestoredAt > known.Version {
			return fmt.Sprintf("a restore has replaced %s %q", table.Options.Kind(), table.Name)
		}
	}
	if dropped := droppedTables(t, known); len(dropped) > 0 {
		return fmt.Sprintf("%q was dropped", dropped[0].Name)
	}
	return ""
}

// lostPartitions returns the indexes of the partitions with a loss that the reader has not seen.
func lostPartitions(t *topology.Topology, known tablebackup.ChangesRequest) (indexes []int) {
	for i, p := range t.Partitions {
		// The log may still have the reader's position. It then shows no sign of the later writes that it has lost,
		// although an export may have them.
		if p.LossIndex > known.Version {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// droppedTables returns the drops that the reader has not seen.
func droppedTables(t *topology.Topology, known tablebackup.ChangesRequest) (drops []topology.DroppedTable) {
	for _, dropped := range t.DroppedTables {
		// A name with a control character is one in storage. Unless its restore was discarded, the table's own name
		// has a record too.
		if dropped.Index > known.Version && dropped.Name >= " " {
			drops = append(drops, dropped)
		}
	}
	return drops
}

// encodeChanges returns the JSON form of a response, with those pages of a round that fit.
func encodeChanges(changes tablebackup.Changes, read roundResult) (json.RawMessage, error) {
	withoutPages, err := json.Marshal(changes)
	if err != nil {
		return nil, err
	}
	fitting := selectPages(read.pages, maxChangesBytes-len(withoutPages))
	changes.More = read.isFull || len(fitting) < len(read.pages)
	changes.Time = time.Now()
	for _, page := range fitting {
		page.Age = changes.Time.Sub(page.arrived)
		changes.Pages = append(changes.Pages, page.Page)
		changes.More = changes.More || page.More
	}
	return json.Marshal(changes)
}

// selectPages returns pages whose JSON form has at most room bytes, ordered by partition. It takes the large ones
// first, because small ones could otherwise displace a large transaction in every response. If a catalog leaves no
// room for that transaction, the next response has none.
func selectPages(pages []arrivedPage, room int) []arrivedPage {
	largestFirst := func(a, b arrivedPage) int { return cmp.Compare(len(b.Entries), len(a.Entries)) }
	var fitting []arrivedPage
	for _, page := range slices.SortedStableFunc(slices.Values(pages), largestFirst) {
		if size := page.encodedBytes(); size <= room {
			room -= size
			fitting = append(fitting, page)
		}
	}
	slices.SortFunc(fitting, func(a, b arrivedPage) int { return cmp.Compare(a.Partition, b.Partition) })
	return fitting
}

// encodedBytes returns an upper bound of the size of the page's JSON form.
func (p *arrivedPage) encodedBytes() int {
	return pageOverhead + len(p.Gap) + base64.StdEncoding.EncodedLen(len(p.Entries))
}
