package pod

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

// recordFile is the name of the leaveRecord in DataDir. An ordinary restart neither finds nor writes one.
const recordFile = "leaving-pod.json"

// leaveRecord names the pod in which a node began or completed its leave. The cordon that precedes a leave or a stop
// of all pods counts as its beginning. The next process finds the record with the node's own leave marker, or without:
//
//	marker   record          the process
//	no       no              starts as usual
//	no       of any pod      cancels the leave, which an earlier pod could not finish or cancel
//	yes      of this pod     stays out, because its container has merely restarted
//	yes      of another pod  deletes both files, and joins again
//	yes      no              stays out; the marker may be that of a second cluster that release 0.1.0 has stopped
type leaveRecord struct {
	PodUID string `json:"pod_uid"`
	// EarlierIntent is the intent that the node had before. A canceled leave thus keeps an operator's drain.
	EarlierIntent topology.NodeIntent `json:"earlier_intent,omitempty"`
}

// dataDir is the path of a node's DataDir.
type dataDir string

func (d dataDir) path(name string) string { return filepath.Join(string(d), name) }

// hasLeaveMarker reports whether the node has left. The marker of a refused node does not count, so no pod deletes it.
func (d dataDir) hasLeaveMarker() bool {
	text, err := os.ReadFile(d.path(raftstore.LeaveMarkerFile))
	return !errors.Is(err, fs.ErrNotExist) && !bytes.HasPrefix(text, []byte(raftstore.RefusalPrefix))
}

// readRecord returns nil if there is no record.
func (d dataDir) readRecord() (*leaveRecord, error) {
	content, err := os.ReadFile(d.path(recordFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	record := new(leaveRecord)
	if err == nil {
		err = json.Unmarshal(content, record)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w: delete that file", d.path(recordFile), err)
	}
	return record, nil
}

func (d dataDir) writeRecord(record *leaveRecord) error {
	content, _ := json.Marshal(record) // It has only strings.
	return fsutil.WriteDurably(d.path(recordFile), content)
}

// remove deletes files durably and in order. It ignores those that do not exist.
func (d dataDir) remove(names ...string) error {
	for _, name := range names {
		if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := fsutil.SyncDir(string(d)); err != nil {
			return err
		}
	}
	return nil
}
