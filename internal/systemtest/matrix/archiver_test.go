package matrix

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// roundInterval and roundRetryInterval are the pauses of "clusterkit backup --follow".
const roundInterval, roundRetryInterval = time.Second, 200 * time.Millisecond

// archiver speaks the protocol of "clusterkit backup --follow", and keeps a copy of the cluster's data in memory. It
// asks the nodes in turn, including those that hang. Only one goroutine at a time may use it.
type archiver struct {
	world *world
	turn  int
	// next is the next request for changes.
	next tablebackup.ChangesRequest
	// copies has an element for each position of next. That is nil if the partition needs an export.
	copies []*partitionCopy
	// readAt has, for each partition, a topology from before the last page that has reached the end of its log.
	readAt []*clusterkit.Topology

	wasInterrupted bool
	needlessGaps   []string
}

// rowName is a key of a table, or that of a command of a state machine.
type rowName struct{ table, key string }

type partitionCopy struct {
	// rows has the values of the keys, and the indexes of the commands.
	rows map[rowName]string
	// exported has the Snapshot.Index of each machine. That of the tables has the name "".
	exported map[string]uint64
}

// startArchiver takes a full export, and then follows the changes in the background, if the feature has an archiver.
// The result ends that and checks the copy, for which no call may be in flight.
func (w *world) startArchiver() (stopAndCheck func()) {
	if !w.feature.hasArchiver {
		return func() {}
	}
	a, lossesBefore := &archiver{world: w}, w.lossCount()
	w.isHistoryBroken = false
	a.catchUp()
	ctx, cancel := context.WithCancel(w.t.Context())
	var rounds sync.WaitGroup
	w.t.Cleanup(rounds.Wait)
	rounds.Go(func() {
		for pause := roundInterval; wakeup.Sleep(ctx, pause); {
			if pause = roundInterval; a.advance(ctx) != nil {
				pause = roundRetryInterval
			}
		}
	})
	return func() {
		cancel()
		rounds.Wait()
		a.catchUp()
		a.compare()
		hasLoss := w.lossCount() > lossesBefore
		w.expect(a.wasInterrupted || !hasLoss, "the archiver has learned of the loss")
		w.expect(a.wasInterrupted == (hasLoss || w.isHistoryBroken),
			"the archiver starts again exactly after a loss, a split, a drop or a restore")
		if len(a.needlessGaps) > 0 && !hasLoss {
			w.fatalf("the archiver has a needless gap: %s", a.needlessGaps[0])
		}
	}
}

func (w *world) lossCount() (count uint64) {
	for _, p := range w.topology().Partitions {
		count += p.Losses
	}
	return count
}

func (a *archiver) catchUp() {
	w := a.world
	w.await("the archiver has caught up", recoveryLimit, func() error { return a.advance(w.within(recoveryLimit)) })
}

// advance reads one round of changes. If that reaches the end of all logs, it exports the partitions that need it. It
// returns nil if the copy then has every write that was acknowledged before the call.
func (a *archiver) advance(ctx context.Context) error {
	a.turn++
	e, ok := a.world.load.entryAt(a.turn)
	if !ok {
		return errors.New("no node runs")
	}
	before := e.node.Snapshot()
	var changes tablebackup.Changes
	if _, err := export(ctx, e, a.next.Cursor(), &changes); err != nil {
		return err
	}
	if changes.Interruption != "" {
		a.world.logf("the archiver has an interruption: %s", changes.Interruption)
		a.next, a.wasInterrupted = tablebackup.ChangesRequest{}, true
		return errors.New(changes.Interruption)
	}
	if a.next.Version == 0 {
		a.next.Positions = make([]tablebackup.Position, changes.Partitions)
		a.copies = make([]*partitionCopy, changes.Partitions)
		a.readAt = make([]*clusterkit.Topology, changes.Partitions)
	}
	a.next.Version = changes.Version
	for _, page := range changes.Pages {
		if page.Gap != "" {
			a.judgeGap(page, e.node.Snapshot())
			a.copies[page.Partition] = nil
		} else if c := a.copies[page.Partition]; c != nil {
			c.addChanges(page.Entries)
		}
		if a.next.Positions[page.Partition] = page.Through; !page.More {
			a.readAt[page.Partition] = before
		}
	}
	if changes.More || len(changes.Pages) < changes.Partitions {
		return fmt.Errorf("%d of %d partitions have responded, or have more", len(changes.Pages), changes.Partitions)
	}
	return exportMissing(ctx, e, a.copies)
}

// judgeGap records a gap as needless if a replica has the missing entries. That is one which is in sync now, and was
// when the archiver last reached the end of the log, unless it has moved away and back. It may have restarted once,
// because it then replays its log, and no event writes enough to trim that.
func (a *archiver) judgeGap(page tablebackup.Page, now *clusterkit.Topology) {
	then := a.readAt[page.Partition]
	if then == nil || len(then.Partitions) != len(now.Partitions) {
		return // This is the first position, or an interruption is due.
	}
	a.world.logf("the archiver has a gap in partition %d: %s", page.Partition, page.Gap)
	canMove := max(len(then.Nodes), len(now.Nodes)) > now.Config.ReplicationFactor
	for _, old := range then.Partitions[page.Partition].Replicas {
		r := now.Partitions[page.Partition].Replica(old.Node)
		if r == nil || r.State != clusterkit.ReplicaInSync || old.State != clusterkit.ReplicaInSync {
			continue
		}
		was, is := then.Node(r.Node), now.Node(r.Node)
		hasStayed := is.UUID == was.UUID && (r.Session == old.Session || !canMove)
		if hasStayed && is.Incarnation <= was.Incarnation+1 {
			a.needlessGaps = append(a.needlessGaps,
				fmt.Sprintf("%s has the entries of partition %d, but %s", r.Node, page.Partition, page.Gap))
		}
	}
}

// usualKey matches the keys of load.newKey. Only package replica can decode a command, but its key is plain text.
var usualKey = regexp.MustCompile(`key-\d{5}`)

// addChanges applies the Entries of a page, except for those that the export has had.
func (c *partitionCopy) addChanges(entries []byte) {
	for entry, err := range tablebackup.UnpackLog(entries) {
		panicOn(err)
		for _, change := range entry.Changes {
			name := rowName{change.Table, string(change.Key)}
			switch {
			case change.Kind == tablebackup.ChangeCommand:
				name.key = string(usualKey.Find(change.Value)) // An upgrade has none.
				if name.key != "" && change.Revision > c.exported[change.Table] {
					c.rows[name] += fmt.Sprint("command ", change.Revision) // A repeated command must show.
				}
			case entry.Index <= c.exported[""]:
			case change.Kind == tablebackup.ChangePut:
				c.rows[name] = string(change.Value)
			default:
				delete(c.rows, name)
			}
		}
	}
}

// exportMissing replaces the nil elements of copies, which has one for each partition. After an error it replaces none.
func exportMissing(ctx context.Context, e entry, copies []*partitionCopy) error {
	selection := tablebackup.Selection{Count: len(copies)}
	exported := make(map[int]*partitionCopy)
	for partition, c := range copies {
		if c == nil {
			selection.Partitions = append(selection.Partitions, partition)
			exported[partition] = &partitionCopy{rows: make(map[rowName]string), exported: make(map[string]uint64)}
		}
	}
	cursor := selection.Cursor()
	if len(exported) == len(copies) {
		cursor = ""
	}
	parts := make(map[uint64][]tablebackup.Part)
	for hasMore := len(exported) > 0; hasMore; hasMore = cursor != "" {
		var chunk tablebackup.Chunk
		var err error
		if cursor, err = export(ctx, e, cursor, &chunk); err != nil {
			return err
		}
		if chunk.Catalog != nil && len(chunk.Catalog.Gaps) > 0 {
			return fmt.Errorf("the export is incomplete: %v", chunk.Catalog.Gaps)
		}
		for _, part := range chunk.Parts {
			snapshot := part.Snapshot
			if snapshot.Count != len(copies) {
				return errors.New("the partitions were split during the export")
			}
			if parts[snapshot.ID] = append(parts[snapshot.ID], part); part.Last {
				exported[snapshot.Partition].addSnapshot(parts[snapshot.ID])
			}
		}
	}
	for partition, c := range exported {
		copies[partition] = c
	}
	return nil
}

// addSnapshot adds the parts of a complete snapshot.
func (c *partitionCopy) addSnapshot(parts []tablebackup.Part) {
	snapshot := parts[len(parts)-1].Snapshot
	c.exported[snapshot.Machine.Name] = snapshot.Index
	var archive []byte
	for _, part := range parts {
		archive = append(archive, part.Archive...)
		panicOn(tablebackup.Unpack(part.Entries, func(e tablebackup.Entry) {
			c.rows[rowName{e.Table, string(e.Key)}] = string(e.Value)
		}))
	}
	// An archive has its files as they are, and tallyFile is the last one.
	if start := bytes.Index(archive, []byte(`{"Last":`)); start >= 0 {
		var state tallyState
		panicOn(json.Unmarshal(archive[start:], &state))
		for key, found := range state.Marks {
			c.rows[rowName{snapshot.Machine.Name, key}] = fmt.Sprint("command ", found.Index)
		}
	}
}

// export sends a cursor to a node, decodes the data of the response into result, and returns the next cursor.
func export(ctx context.Context, e entry, cursor string, result any) (next string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.ctx, cancel)()
	var response struct {
		Data json.RawMessage
		Next string
	}
	err = requestOf(ctx, e.node, http.MethodPost, "/backup/export", map[string]any{"from": cursor}, &response)
	if err != nil {
		return "", err
	}
	return response.Next, json.Unmarshal(response.Data, result)
}

// compare checks the copy against a new export. The ledger shows that they do not both lack a write.
func (a *archiver) compare() {
	w := a.world
	fresh := make([]*partitionCopy, len(a.copies))
	w.must("export", exportMissing(w.within(operationLimit), w.load.entryOf(w.anyNode()), fresh))
	got, want := allRows(a.copies), allRows(fresh)
	for _, name := range slices.Concat(slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(want))) {
		if got[name] != want[name] {
			w.fatalf("the archiver has a silent gap: its copy has %.40q for %s in %q, and the cluster has %.40q",
				got[name], name.key, name.table, want[name])
		}
	}
	for _, key := range w.ledger.keys() {
		w.expect(got[rowName{"entries", key}] != "", "the archiver has the acknowledged key %s", key)
	}
}

func allRows(copies []*partitionCopy) map[rowName]string {
	rows := make(map[rowName]string)
	for _, c := range copies {
		maps.Copy(rows, c.rows)
	}
	return rows
}
