package node

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

// stopRecordFile has the stopRecord of the last graceful stop, if the program sets Options.StoreUsesWrite.
const stopRecordFile = "stopped.json"

// stopRecord lets the next process show that the program's store has kept its data; see fsm.RegisterNode.
type stopRecord struct {
	Incarnation uint64 `json:"incarnation"`
	// Positions has the results of OnPosition by partition. They reveal a database from an older backup.
	Positions map[int]topology.Position `json:"positions,omitempty"`
}

// recordStop writes the stopRecord of a member that has stopped gracefully.
func (n *Node) recordStop(m *member) {
	t := m.topology()
	self := t.Node(m.record.ID)
	if !n.config.StoreUsesWrite || self == nil || self.Impairment == topology.ImpairmentStoreDown {
		return
	}
	var partitions []int
	for _, p := range t.Partitions {
		if p.Replica(self.ID) != nil {
			partitions = append(partitions, p.Index)
		}
	}
	positions, err := n.positions.OfOwnStore(partitions)
	if err == nil {
		content, _ := json.Marshal(stopRecord{m.record.Incarnation, positions}) // It has only numbers.
		err = fsutil.WriteDurably(filepath.Join(n.config.DataDir, stopRecordFile), content)
	}
	if err != nil {
		n.logger.Warn("cannot record the graceful stop: the next start treats it as a crash", "error", err)
	}
}

// stoppedIncarnation returns the last process that has stopped gracefully. It returns 0 if there is none, or if the
// store may have lost writes since.
func (n *Node) stoppedIncarnation() uint64 {
	var record stopRecord
	content, err := os.ReadFile(filepath.Join(n.config.DataDir, stopRecordFile))
	if err != nil || json.Unmarshal(content, &record) != nil {
		return 0
	}
	current, _ := n.positions.OfOwnStore(slices.Sorted(maps.Keys(record.Positions))) // An unknown position is older.
	for partition, position := range record.Positions {
		if current[partition].Compare(position) < 0 {
			return 0
		}
	}
	return record.Incarnation
}
