package archive

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const sideName = "side"

// sideTable is the model's second table, which an operator restores, drops and creates. It has up to one key in each
// partition, and no value occurs twice. At first it does not exist.
type sideTable struct {
	record *topology.Table
	// drops is what the next response brings.
	drops []topology.DroppedTable
	// history has each state that the table has had since its first creation.
	history []sideState
	// serial is the last value or Raft index.
	serial int
}

type sideState struct {
	since  time.Duration
	exists bool
	// values has 0 for a partition without a key.
	values [modelPartitions]int
}

func (s *sideTable) current() sideState {
	if len(s.history) == 0 {
		return sideState{}
	}
	return s.history[len(s.history)-1]
}

func (s *sideTable) next() int {
	s.serial++
	return s.serial
}

func sideRow(partition, value int) tablebackup.Entry {
	row := modelRow(partition, value)
	row.Table = sideName
	return row
}

func (m *model) recordSide(values [modelPartitions]int) {
	m.side.history = append(m.side.history, sideState{since: m.now, exists: m.side.record != nil, values: values})
}

func (m *model) writeSide(partition int) {
	m.pass(time.Millisecond)
	if p, values := &m.partitions[partition], m.side.current().values; !p.isDown && m.side.record != nil {
		values[partition] = m.side.next()
		p.log = append(p.log, modelEntry{clock: p.clock, side: values[partition]})
		m.recordSide(values)
	}
}

// restoreSide replaces or creates the table. A log has one of the writes to the hidden table, under the final name.
func (m *model) restoreSide() {
	m.pass(time.Millisecond)
	values := [modelPartitions]int{m.side.next(), m.side.next()}
	if p := &m.partitions[0]; !p.isDown {
		p.log = append(p.log, modelEntry{clock: p.clock, side: values[0]})
	}
	record := topology.Table{Name: sideName, Created: uint64(m.side.next()), RestoredAt: uint64(m.side.next())}
	if m.side.record != nil {
		record.Created = m.side.record.Created
	}
	m.side.record = &record
	m.recordSide(values)
}

func (m *model) dropOrCreateSide() {
	m.pass(time.Millisecond)
	if index := uint64(m.side.next()); m.side.record == nil {
		m.side.record = &topology.Table{Name: sideName, Created: index}
	} else {
		m.side.record, m.side.drops = nil, []topology.DroppedTable{{Name: sideName, Index: index}}
	}
	m.recordSide([modelPartitions]int{})
}

// checkSide checks that each restored partition is as it was at a real time, or up to MaxLoss before. Only an empty
// table may be missing.
func (m *model) checkSide(restored map[int]int, at time.Duration) {
	recent := []sideState{{}}
	for _, state := range m.side.history {
		if state.since < at-MaxLoss {
			recent = recent[:0]
		}
		if state.since <= at {
			recent = append(recent, state)
		}
	}
	for partition := range modelPartitions {
		fits := func(s sideState) bool {
			return s.values[partition] == restored[partition] && (restored == nil || s.exists)
		}
		if !slices.ContainsFunc(recent, fits) {
			m.t.Fatalf("at %v, the side table has %v, want one of %v", at, restored, recent)
		}
	}
}

// checkSideListing checks that each listed change is one that a client has made, and has the row before it.
func (m *model) checkSideListing(index *Index, period Period) {
	visit := func(c RowChange) error {
		partition, _ := strconv.Atoi(string(c.Key))
		value, _ := strconv.Atoi(string(c.New.Value))
		var old int
		if c.Old != nil {
			old, _ = strconv.Atoi(string(c.Old.Value))
		}
		i := slices.IndexFunc(m.side.history, func(s sideState) bool { return s.values[partition] == value })
		if i < 1 || m.side.history[i-1].values[partition] != old {
			return fmt.Errorf("key %d changes from %d to %d in the history %v", partition, old, value, m.side.history)
		}
		return nil
	}
	_, err := index.RowChanges(context.Background(), []string{sideName}, period, modelReader(index), visit)
	if err != nil && !strings.Contains(err.Error(), "has no table") {
		m.t.Fatal(err)
	}
}
