package disk

import (
	"fmt"
	"os"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

// leaveMarkerFile marks the DataDir of a node that has permanently left its cluster.
const leaveMarkerFile = "left"

// MarkLeft durably records that this node has left its cluster, and why. If the node is started again, it
// reports the reason to the operator instead of rejoining.
func (i *Identity) MarkLeft(reason string) error {
	if err := i.update(func(record *identityRecord) { record.Left = i.RunID() }); err != nil {
		return err
	}
	path := i.path(leaveMarkerFile)
	text := fmt.Sprintf("%s. To join again, remove the file %s, or wipe the whole DataDir to join as a new node\n",
		reason, path)
	if err := fsutil.WriteDurably(path, []byte(text)); err != nil {
		return fmt.Errorf("raftstore: write the leave marker: %w", err)
	}
	return nil
}

// LeaveReason returns the reason why this node left its cluster, with instructions for rejoining. It returns "" if
// the DataDir has no leave marker.
func (i *Identity) LeaveReason() string {
	path := i.path(leaveMarkerFile)
	b, err := os.ReadFile(path) //#nosec G304 -- the operator chooses DataDir
	if os.IsNotExist(err) {
		return ""
	}
	if text := strings.TrimSpace(string(b)); text != "" {
		return text
	}
	return "the leave marker " + path + " exists: remove it to join again"
}

// LeftSince reports whether the node left its cluster during the given run or a later one. If so, the node
// has already obeyed any removal that was addressed to that run.
func (i *Identity) LeftSince(run uint64) bool { return run <= i.record.Load().Left }
