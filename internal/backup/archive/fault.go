package archive

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// Faults
//
// Suppose that round 50 shows that a restore has replaced the table "prices". No log has its new rows, so it has a
// fault until a new full backup has ended. The logs still have every change of the other tables, which continue from
// the old backup. Likewise, a partition that has skipped entries or lost writes has a fault until its next export.
//
// A dropped table needs no backup, because a restore omits whatever its catalog lacks. Its fault only covers the time
// in which the drop has happened. But a log entry has only the table's name. If that name returns before the next full
// backup, nothing tells the old rows from the new ones, so the new table counts as replaced.
//
// Some primaries may have answered round 50 before they knew of the event. The request of round 51 has the event's
// topology version, and a primary answers it only after it has deleted the old rows. So an export must follow round 51.

// fault is a reason why a span cannot be restored within a scope.
type fault struct {
	Scope
	Cause string `json:"cause"`
	// IsLate means that no change is missing. Some only have times that may be more than MaxLoss too late.
	IsLate bool `json:"is_late,omitempty"`
}

// tableEvent is a change to a whole table, which no log describes.
type tableEvent struct {
	// Name is empty for the store of package store.
	Name  string `json:"name"`
	Cause string `json:"cause"`
	// IsDrop means that the table is gone. Otherwise it was replaced.
	IsDrop bool `json:"is_drop,omitempty"`
}

// pastEvent is the last event of a table, which the full backup does not reflect for certain.
type pastEvent struct {
	tableEvent
	// Round is the one that has had the event.
	Round uint64 `json:"round"`
	// IsOver means that the event is a drop whose fault has ended.
	IsOver bool `json:"is_over,omitempty"`
}

// tableEventsIn returns the events that lead from the State's catalog to a newer one, ordered by name.
func (s *State) tableEventsIn(catalog *tablebackup.Catalog) (events []tableEvent) {
	// gone starts with each name that has been in use. A table that has come and gone since the last round has no
	// record, but may have left entries.
	gone := make(map[string]*topology.Table)
	for _, dropped := range catalog.Dropped {
		gone[dropped.Name] = nil
	}
	for i := range s.Catalog.Tables {
		gone[s.Catalog.Tables[i].Name] = &s.Catalog.Tables[i]
	}
	for _, table := range catalog.Tables {
		old, wasUsed := gone[table.Name]
		_, hadEvent := s.Events[table.Name]
		delete(gone, table.Name)
		switch {
		case old != nil && old.Created == table.Created && old.RestoredAt == table.RestoredAt:
		case table.RestoredAt != 0:
			cause := fmt.Sprintf("a restore has replaced %s %q", table.Options.Kind(), table.Name)
			events = append(events, tableEvent{Name: table.Name, Cause: cause})
		case wasUsed || hadEvent:
			cause := fmt.Sprintf("%q was dropped and created again", table.Name)
			events = append(events, tableEvent{Name: table.Name, Cause: cause})
		}
	}
	for name := range gone {
		events = append(events, tableEvent{Name: name, Cause: fmt.Sprintf("%q was dropped", name), IsDrop: true})
	}
	slices.SortFunc(events, func(a, b tableEvent) int { return cmp.Compare(a.Name, b.Name) })
	return events
}

// applyEvents begins the faults for the losses and the table events of a round.
func (s *State) applyEvents(round *Round) {
	for _, index := range round.Lost {
		s.Disturbed = s.Rounds
		s.skipEntries(index, s.Rounds+1, topology.PartitionID(index)+" may have lost acknowledged writes")
	}
	for _, event := range round.Tables {
		if s.Events == nil {
			s.Events = make(map[string]pastEvent)
		}
		if !event.IsDrop {
			s.Disturbed = s.Rounds
		}
		s.Events[event.Name] = pastEvent{tableEvent: event, Round: s.Rounds}
		s.beginGap(event.Cause)
	}
}

// skipEntries gives a partition a fault, which ends with an export that follows a round.
func (s *State) skipEntries(index int, round uint64, cause string) {
	p := &s.Partitions[index]
	p.Skipped, p.Cause = max(p.Skipped, round), cmp.Or(p.Cause, cause)
	s.beginGap(cause)
}

func (s *State) beginGap(cause string) { s.Origin, s.Cause = "", cmp.Or(s.Cause, cause) }

// faults returns what the sources and the rounds cannot restore. There must be a source.
func (s *State) faults() (faults []fault) {
	if s.Origin != "" {
		return nil
	}
	if lacking := s.partitionsWithoutSource(); len(lacking) > 0 {
		cause := cmp.Or(s.Partitions[lacking[0]].Cause, s.Cause) // Format 1 has only the second.
		faults = append(faults, fault{Scope: Scope{Partitions: lacking}, Cause: cause})
	}
	for _, name := range slices.Sorted(maps.Keys(s.Events)) {
		switch event := s.Events[name]; {
		case name == "":
			faults = append(faults, fault{Scope: Scope{Store: true}, Cause: event.Cause})
		case !event.IsOver:
			faults = append(faults, fault{Scope: Scope{Tables: []string{name}}, Cause: event.Cause})
		}
	}
	return faults
}

// endFaults follows a complete round. It ends the faults that its time or the sources have overcome.
func (s *State) endFaults() {
	if len(s.Sources) == 0 {
		return
	}
	for name, event := range s.Events {
		event.IsOver = event.IsOver || (event.IsDrop && event.Round < s.Rounds && !s.IsIncomplete())
		if event.Round < s.Sources[0].After {
			delete(s.Events, name)
		} else {
			s.Events[name] = event
		}
	}
	if s.Origin != "" {
		return
	}
	for index := range s.Partitions {
		if s.hasSource(index) {
			s.Partitions[index].Cause = ""
		}
	}
	if len(s.faults()) == 0 {
		s.Origin, s.Cause = s.Sources[len(s.Sources)-1].File, ""
	}
}

// hasEventForBackup reports whether an event needs a new full backup. A drop does if the sources lack a state machine,
// because that may be the dropped one.
func (s *State) hasEventForBackup() bool {
	for _, event := range s.Events {
		if !event.IsDrop || (!event.IsOver && s.IsIncomplete()) {
			return true
		}
	}
	return false
}
