package tablebackup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// archive describes the complete snapshot of a state machine in one partition.
type archive struct {
	// id is Snapshot.ID.
	id               uint64
	partition, count int
	bytes            int64
}

// replay describes the commands that follow an archive.
type replay struct {
	snapshot Snapshot
	// last is the index of the last command, or that of the snapshot.
	last            uint64
	commands, bytes int64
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
			archive{id: snapshot.ID, partition: snapshot.Partition, count: snapshot.Count, bytes: s.pendingBytes})
		s.replays[snapshot.ID] = &replay{snapshot: snapshot, last: snapshot.Index}
	}
	return nil
}

// addCommands is addPart for a part with commands.
func (s *Summary) addCommands(part Part) error {
	named := part.Snapshot
	r := s.replays[named.ID]
	if r == nil || r.snapshot.Machine != named.Machine ||
		r.snapshot.Partition != named.Partition || r.snapshot.Count != named.Count {
		return fmt.Errorf("the commands of state machine %q in partition %d follow no complete snapshot: "+
			"restore another copy", named.Machine.Name, named.Partition)
	}
	err := part.CheckCommands(r.last, func(index uint64, stored []byte) error {
		r.last = index
		r.commands++
		r.bytes += int64(len(stored))
		return nil
	})
	if err != nil {
		return fmt.Errorf("state machine %q in partition %d: %w: restore another copy",
			named.Machine.Name, named.Partition, err)
	}
	return nil
}

// CheckCommands returns an error unless the part has only commands, keeps to MaxCommandBytes, and has indexes that rise
// above after. It calls check for each command, until that returns an error. The stored forms point into the part.
func (p *Part) CheckCommands(after uint64, check func(index uint64, stored []byte) error) error {
	if len(p.Entries) > 0 || len(p.Archive) > 0 || p.Offset != 0 {
		return errors.New("a part has both commands and other data")
	}
	var fault error
	count := 0
	err := UnpackCommands(p.Commands, func(index uint64, stored []byte) {
		count++
		switch {
		case fault != nil:
		case index <= after:
			fault = fmt.Errorf("command %d does not follow command %d", index, after)
		case count > 1 && len(p.Commands) > MaxCommandBytes:
			fault = fmt.Errorf("a part has %d bytes of commands, and the limit is %d", len(p.Commands), MaxCommandBytes)
		default:
			after = index
			if err := check(index, stored); err != nil {
				fault = fmt.Errorf("command %d: %w", index, err)
			}
		}
	})
	return cmp.Or(fault, err)
}

// summarize sets the size and the partitions of a state machine.
func (t *TableSummary) summarize(archives []archive, replays map[uint64]*replay) {
	t.Size, t.Partitions = Size{}, 0
	for _, a := range archives {
		t.Bytes += a.bytes + replays[a.id].bytes
		t.Commands += replays[a.id].commands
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
