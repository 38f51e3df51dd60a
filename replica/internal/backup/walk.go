package backup

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// maxLostSnapshots is how often an export repeats one partition.
const maxLostSnapshots = 20

// walk reads one partition after another. Each key is in exactly one complete snapshot, even across failovers and
// splits. Its JSON form is the cursor of a backup, so any node can continue it. The zero value starts a walk.
//
// The first pass over the partitions reads the tables. Each state machine then has a pass of its own.
type walk struct {
	// Machine is the one that the current pass reads. It is zero in the first pass.
	Machine tablebackup.Machine `json:"machine,omitzero"`
	// Selection, unless it is nil, limits each pass to some partitions.
	Selection *tablebackup.Selection `json:"selection,omitempty"`
	// Count is the number of partitions at the start of the pass, and Next is how many of them the pass has begun.
	Count int `json:"count"`
	Next  int `json:"next"`
	// Pending is a stack of the unread rest of the current partition. It has several elements only after a split.
	Pending []router.Shard `json:"pending"`
	// Position is the progress in the last element of Pending.
	Position protocol.Export `json:"position"`
	// Lost counts the incomplete snapshots since the last complete one.
	Lost int `json:"lost"`
	// Gaps has the snapshots that the machines so far could not take, or that differ.
	Gaps []tablebackup.Gap `json:"gaps,omitempty"`
	// FirstVersion and Version are the first and the latest topology version that the walk has used.
	FirstVersion uint64 `json:"first_version"`
	Version      uint64 `json:"version"`
}

func parseCursor(cursor string) (w walk, err error) {
	if cursor == "" {
		return w, nil
	}
	if w.Selection, err = tablebackup.ParseSelectionCursor(cursor); err != nil {
		return w, fmt.Errorf("%w: %w", tableerr.ErrInvalid, err)
	}
	if w.Selection == nil {
		if w, err = decodeWalk(cursor); err != nil {
			return w, err
		}
	}
	if w.Selection != nil && !isValidSelection(w.Selection) {
		return w, fmt.Errorf("%w: the selection is malformed: list one or more partitions below its count, "+
			"in ascending order", tableerr.ErrInvalid)
	}
	return w, nil
}

func isValidSelection(s *tablebackup.Selection) bool {
	previous := -1
	for _, partition := range s.Partitions {
		if partition <= previous || partition >= s.Count {
			return false
		}
		previous = partition
	}
	return len(s.Partitions) > 0
}

func decodeWalk(cursor string) (w walk, err error) {
	encoded, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil || json.Unmarshal(encoded, &w) != nil || w.done() || w.Next < 0 || (w.Count <= 0 && w.Next > 0) {
		return w, fmt.Errorf("%w: the cursor is malformed: pass the one from the previous chunk", tableerr.ErrInvalid)
	}
	return w, nil
}

// cursor is the inverse of decodeWalk. It returns "" if the walk is done.
func (w *walk) cursor() string {
	if w.done() {
		return ""
	}
	encoded, _ := json.Marshal(w) // The type always has a JSON form.
	return base64.RawURLEncoding.EncodeToString(encoded)
}

func (w *walk) done() bool { return w.Count > 0 && w.Next >= w.passLength() && len(w.Pending) == 0 }

// passLength returns how many partitions the current pass reads.
func (w *walk) passLength() int {
	if w.Selection != nil {
		return len(w.Selection.Partitions)
	}
	return w.Count
}

// partitionAt returns the partition that the pass reads after so many others. There must be one.
func (w *walk) partitionAt(step int) int {
	if w.Selection != nil {
		return w.Selection.Partitions[step]
	}
	return step
}

// checkSelection returns topology.ErrConflict if the walk has a selection for another number of partitions.
func (w *walk) checkSelection(count int) error {
	if w.Selection == nil || w.Selection.Count == count {
		return nil
	}
	return fmt.Errorf("%w: the selection is for %d partitions, and the cluster has %d: back up all partitions",
		topology.ErrConflict, w.Selection.Count, count)
}

// addPart appends the next part to a chunk. It uses up a page of ahead if it can. The walk must not be done.
func (w *walk) addPart(ctx context.Context, r *router.Router, ahead firstPages, chunk *tablebackup.Chunk) error {
	for {
		shard, err := w.currentShard(ctx, r)
		if err != nil {
			return err
		}
		w.Position.Machine = w.Machine.Name
		page, isRead := ahead[shard]
		if delete(ahead, shard); !isRead {
			err = r.SendToShard(ctx, shard, &protocol.Request{Op: protocol.OpExport, Export: w.Position}, &page)
		}
		w.Version = max(w.Version, page.TopologyVersion)
		switch {
		case errors.Is(err, tableerr.ErrSplit):
			w.splitShard()
		case err == nil && page.Status == protocol.StatusOK:
			if page.Message != "" && len(page.Records) == 0 {
				gap := w.currentGap(page.Message)
				gap.Differing = append(gap.Differing, shard.Partition)
			}
			chunk.Revision = max(chunk.Revision, page.Revision)
			chunk.Clock = max(chunk.Clock, page.Clock)
			chunk.Parts = append(chunk.Parts, w.advance(shard, &page))
			return nil
		case err == nil && page.Status == protocol.StatusConflict:
			gap := w.currentGap(page.Message)
			gap.Partitions = append(gap.Partitions, shard.Partition)
			chunk.Parts = append(chunk.Parts, w.advance(shard, &page)) // The refusal has an empty state.
			return nil
		case err != nil || page.Status != protocol.StatusCompacted:
			err = cmp.Or(err, tableerr.FromResponse(&page))
			return fmt.Errorf("export %s: %w", topology.PartitionID(shard.Partition), err)
		case w.Lost >= maxLostSnapshots:
			return fmt.Errorf("%w: %d snapshots of %s have ended early (%s): check the cluster, and that the output "+
				"does not stall", topology.ErrConflict, w.Lost, topology.PartitionID(shard.Partition), page.Message)
		default:
			w.Position = protocol.Export{}
			w.Lost++
		}
	}
}

// currentShard returns the partition to read.
func (w *walk) currentShard(ctx context.Context, r *router.Router) (router.Shard, error) {
	if err := r.Cluster().WaitVersion(ctx, w.Version); err != nil {
		return router.Shard{}, tableerr.Outcome(false, err)
	}
	routes, err := r.Routes(ctx)
	if err != nil {
		return router.Shard{}, err
	}
	if err := w.checkSelection(routes.PartitionCount()); err != nil {
		return router.Shard{}, err
	}
	w.Version = routes.Version()
	w.FirstVersion = cmp.Or(w.FirstVersion, w.Version)
	w.Count = cmp.Or(w.Count, routes.PartitionCount())
	if len(w.Pending) == 0 {
		w.Pending = append(w.Pending, router.Shard{Partition: w.partitionAt(w.Next), Count: w.Count})
		w.Next++
	}
	shard := w.Pending[len(w.Pending)-1]
	if shard.Partition < 0 || shard.Partition >= shard.Count || routes.PartitionCount()%shard.Count != 0 {
		return shard, fmt.Errorf("%w: the cursor does not belong to this cluster: start again", tableerr.ErrInvalid)
	}
	return shard, nil
}

// splitShard replaces the current partition with its children.
func (w *walk) splitShard() {
	last := len(w.Pending) - 1
	parent := w.Pending[last]
	w.Pending[last].Count *= 2
	w.Pending = append(w.Pending, router.Shard{Partition: parent.Partition + parent.Count, Count: 2 * parent.Count})
	if w.Position.Snapshot != 0 {
		w.Position = protocol.Export{}
		w.Lost++
	}
}

// advance moves past a page, and returns it as a part.
func (w *walk) advance(shard router.Shard, page *protocol.Response) tablebackup.Part {
	part := tablebackup.Part{
		Snapshot: tablebackup.Snapshot{
			ID: page.LockID, Partition: shard.Partition, Count: shard.Count, Machine: w.Machine,
			Index: page.ReadIndex, Version: page.TopologyVersion, Clock: page.Clock,
		},
		Repeats: w.Lost > 0, Last: len(page.Records) == 0, Entries: page.Result,
	}
	if w.Machine.Name != "" {
		part.Entries, part.Archive, part.Offset = nil, page.Result, w.Position.Offset
	}
	if !part.Last {
		w.Position = protocol.Export{
			Snapshot: page.LockID, From: page.Records[0].Value, Offset: part.Offset + uint64(len(part.Archive)),
		}
		return part
	}
	w.Pending = w.Pending[:len(w.Pending)-1]
	w.Position = protocol.Export{}
	w.Lost = 0
	return part
}
