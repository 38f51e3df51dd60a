package replication

import (
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Recovery collects the log and the checkpoint for Node.Recover. The zero value is ready to use.
type Recovery struct {
	logs       map[int]*recoveredLog
	checkpoint map[string][]byte
	// diverged is the Divergence of the checkpoint.
	diverged format.SpanSet
}

type recoveredLog struct {
	log    replog.Log
	commit uint64
}

// Replay reads one encoded LogBatch. Call it for every batch in the log, oldest first. It does not
// keep batch. The error is version.ErrIncompatible or wire.ErrMalformed.
func (r *Recovery) Replay(batch []byte) error {
	d := wire.NewDecoder(batch)
	if err := format.CheckVersion(&d); err != nil {
		return err
	}
	if r.logs == nil {
		r.logs = make(map[int]*recoveredLog)
	}
	for d.More() {
		index, commit := d.Int(), d.Uint()
		prev, entries := replog.DecodeEntries(&d)
		if index >= topology.MaxPartitions || commit > prev.Index+uint64(len(entries)) {
			d.Fail()
		}
		if d.Err() != nil {
			break
		}
		if r.logs[index] == nil {
			r.logs[index] = &recoveredLog{}
		}
		r.logs[index].log.Replace(prev, entries)
		r.logs[index].commit = commit
	}
	return d.Finish()
}

// Recover creates the replicas that the log and storage describe. The argument remaining is as for LogWritten. The node
// then has effects. The error is version.ErrIncompatible, an error of store, or reports that log and storage do not
// belong together; the node is then unusable.
func (n *Node) Recover(r *Recovery, store kv.Reader, remaining int) error {
	n.wal.remaining = remaining
	store = checkpointReader{Reader: store, repairs: n.repairs, checkpoint: r.checkpoint}
	encoded, found, err := store.Get(format.LayoutKey)
	if err != nil {
		return err
	}
	if !found && len(r.logs) > 0 {
		return fmt.Errorf("%w: the log has entries, but the table storage is empty", kv.ErrDamaged)
	}
	if found {
		if n.layout, err = format.DecodeLayout(encoded); err != nil {
			return fmt.Errorf("read the storage layout: %w", err)
		}
	}
	n.partitions = make([]*Partition, n.layout.Partitions)
	for index := range n.partitions {
		err := n.recoverPartition(index, store, r.logs[index])
		if damage, ok := errors.AsType[*kv.DamageError](err); ok && r.hasDropMarker(n.layout.StateKey(index)) {
			n.repairs.ReportDamage(damage.Span)
			n.dropSpan(index)
		} else if err != nil {
			return fmt.Errorf("recover %s: %w", topology.PartitionID(index), err)
		}
	}
	n.markReplaying()
	n.repairs.RestoreDiverged(r.diverged)
	n.trimLogs()
	n.flushIfReplayed()
	return nil
}

func (n *Node) recoverPartition(index int, store kv.Reader, recovered *recoveredLog) error {
	encoded, found, err := store.Get(n.layout.StateKey(index))
	if err != nil {
		return err
	}
	var applied format.AppliedState
	if found {
		if applied, err = format.DecodeAppliedState(encoded); err != nil {
			return err
		}
	}
	// A snapshot, a split or a drop may have made the logged entries obsolete.
	if recovered == nil || !recovered.log.Has(applied.Position) {
		if !found {
			return nil
		}
		recovered = &recoveredLog{log: replog.NewLog(applied.Position)}
	}
	commit := max(recovered.commit, applied.Index)
	p := n.addPartition(index, replog.New(recovered.log, commit), applied)
	p.recoveredCommit = commit
	n.listener.ReplicaAdded(p, nil)
	p.ScheduleWork()
	return nil
}
