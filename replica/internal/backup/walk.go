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
	// Count is the number of partitions at the start of the pass, and Next is the first one that is still unread.
	Count int `json:"count"`
	Next  int `json:"next"`
	// Pending is a stack of the unread rest of partition Next-1. It has several elements only after a split.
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
	encoded, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil || json.Unmarshal(encoded, &w) != nil || w.done() {
		return w, fmt.Errorf("%w: the cursor is malformed: pass the one from the previous chunk", tableerr.ErrInvalid)
	}
	return w, nil
}

// cursor is the inverse of parseCursor. It returns "" if the walk is done.
func (w *walk) cursor() string {
	if w.done() {
		return ""
	}
	encoded, _ := json.Marshal(w) // The type always has a JSON form.
	return base64.RawURLEncoding.EncodeToString(encoded)
}

func (w *walk) done() bool { return w.Count > 0 && w.Next >= w.Count && len(w.Pending) == 0 }

// addPart appends the next part to a chunk. The walk must not be done.
func (w *walk) addPart(ctx context.Context, r *router.Router, chunk *tablebackup.Chunk) error {
	for {
		shard, err := w.currentShard(ctx, r)
		if err != nil {
			return err
		}
		var page protocol.Response
		w.Position.Machine = w.Machine.Name
		err = r.SendToShard(ctx, shard, &protocol.Request{Op: protocol.OpExport, Export: w.Position}, &page)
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
	w.Version = routes.Version()
	w.FirstVersion = cmp.Or(w.FirstVersion, w.Version)
	w.Count = cmp.Or(w.Count, routes.PartitionCount())
	if len(w.Pending) == 0 {
		w.Pending = append(w.Pending, router.Shard{Partition: w.Next, Count: w.Count})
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
			Index: page.ReadIndex, Version: page.TopologyVersion,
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
