package node

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

const (
	// stopRecordFile has the stopRecord of the last graceful stop, if the program sets Options.StoreUsesWrite.
	stopRecordFile = "stopped.json"
	// positionsTimeout is how long a start or a stop waits for OnPosition.
	positionsTimeout = 2 * time.Second
)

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
	if !n.storeUsesWrite || self == nil || self.Impairment == topology.ImpairmentStoreDown {
		return
	}
	var partitions []int
	for _, p := range t.Partitions {
		if p.Replica(self.ID) != nil {
			partitions = append(partitions, p.Index)
		}
	}
	positions, err := n.readPositions(partitions)
	hasData := func(i int) bool { return positions[i] != topology.Position{Known: true} }
	if err == nil && !slices.ContainsFunc(partitions, hasData) {
		return // A closed store reports zeros too, and any older database would pass them.
	}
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
	current, _ := n.readPositions(slices.Sorted(maps.Keys(record.Positions))) // An unknown position is older.
	for partition, position := range record.Positions {
		if current[partition].Compare(position) < 0 {
			return 0
		}
	}
	return record.Incarnation
}

// readPositions returns the results of OnPosition for the given partitions, or none if the program has no such hook.
func (n *Node) readPositions(partitions []int) (map[int]topology.Position, error) {
	positions := make(map[int]topology.Position)
	if n.positions.Callback.Load() == nil {
		return positions, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), positionsTimeout)
	defer cancel()
	for _, i := range partitions {
		position, err := n.positions.Read(ctx, i)
		if err != nil {
			return nil, err
		}
		positions[i] = position
	}
	return positions, nil
}
