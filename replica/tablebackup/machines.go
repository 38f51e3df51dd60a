package tablebackup

import (
	"cmp"
	"fmt"
	"slices"
)

// archive describes the complete snapshot of a state machine in one partition.
type archive struct {
	partition, count int
	bytes            int64
}

// addPiece is addPart for a state machine.
func (s *Summary) addPiece(part Part) error {
	snapshot := part.Snapshot
	isContiguous := part.Offset == uint64(s.pendingBytes) //#nosec G115 -- it is a sum of lengths
	s.pendingBytes += int64(len(part.Archive))
	isInRange := 0 <= snapshot.Partition && snapshot.Partition < snapshot.Count
	if !isContiguous || !isInRange || (part.Last && (s.pendingBytes == 0 || s.complete[snapshot.ID])) {
		return fmt.Errorf("the snapshot of state machine %q in partition %d is malformed: restore another copy",
			snapshot.Machine.Name, snapshot.Partition)
	}
	if part.Last {
		s.complete[snapshot.ID] = true
		s.archives[snapshot.Machine] = append(s.archives[snapshot.Machine],
			archive{partition: snapshot.Partition, count: snapshot.Count, bytes: s.pendingBytes})
	}
	return nil
}

// summarize sets the size and the partitions of a state machine.
func (t *TableSummary) summarize(archives []archive) {
	t.Size, t.Partitions = Size{}, 0
	for _, a := range archives {
		t.Bytes += a.bytes
		t.Partitions = max(t.Partitions, a.count)
		t.FirstPartitions = min(cmp.Or(t.FirstPartitions, a.count), a.count)
	}
}

// CheckComplete returns an error unless each key of each state machine is in exactly one archive.
//
// Suppose that 2 partitions were split into 4 during the backup. The archives "0 of 2", "1 of 4" and "3 of 4" are then
// complete, because the first one covers partitions 0 and 2.
func (s *Summary) CheckComplete() error {
	for _, table := range s.Tables() {
		if table.Options.StateMachine && !coverOnce(s.archives[MachineOf(&table.Table)], table.Partitions) {
			return fmt.Errorf("the backup does not have exactly one snapshot for each partition of state machine %q: "+
				"restore another copy", table.Name)
		}
	}
	return nil
}

// maxPartitions is more than any cluster has. It bounds the memory for a malformed file.
const maxPartitions = 1 << 20

func coverOnce(archives []archive, partitions int) bool {
	if partitions == 0 || partitions > maxPartitions {
		return false
	}
	covered := make([]bool, partitions)
	for _, a := range archives {
		for p := a.partition; p < partitions; p += a.count {
			if covered[p] || partitions%a.count != 0 {
				return false
			}
			covered[p] = true
		}
	}
	return !slices.Contains(covered, false)
}
