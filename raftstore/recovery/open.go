package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// This file opens the files of a stopped node. They may be the cluster's last copy, so no error advises replacing them.

// readIdentity locks a DataDir and reads its identity. It creates only the lock file. An empty nodeID matches any node.
func readIdentity(dir, nodeID string) (*disk.Identity, error) {
	path := filepath.Join(dir, disk.IdentityFile)
	// Check before locking, so that no lock file is left in an unrelated directory.
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("raftstore: %s is not a DataDir: it has no %s: "+
			"name the DataDir of a node that has been a member", dir, disk.IdentityFile)
	} else if err != nil {
		return nil, fmt.Errorf("raftstore: read %s: %w: run as the node's OS user", path, err)
	}
	return disk.ReadExistingIdentity(dir, nodeID)
}

// OpenLogReadOnly verifies and opens the existing log file of a stopped node. It changes no file.
func OpenLogReadOnly(id *disk.Identity) (*disk.Log, error) {
	path := filepath.Join(id.Dir(), disk.LogFile)
	if err := disk.VerifyFile(path); err != nil {
		return nil, openError(path, err)
	}
	db, err := disk.OpenFile(path, true)
	if err != nil {
		return nil, openError(path, err)
	}
	if owner, _ := db.Get(disk.KeyUUID); string(owner) != id.UUID() { // A missing owner differs too.
		return nil, errors.Join(fmt.Errorf("raftstore: %s is not the log that node %s wrote under this identity: "+
			"restore the DataDir from one copy", path, id.NodeID()), db.Close())
	}
	log, err := disk.NewLog(db, id, disk.NewHealth(func(error) {}), true)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%w: %s", err, disk.KeepAdvice), db.Close())
	}
	return log, nil
}

func openError(path string, err error) error {
	if errors.Is(err, disk.ErrInUse) {
		return fmt.Errorf("raftstore: open %s: another process uses this DataDir: stop it", path)
	}
	return fmt.Errorf("raftstore: open %s: %w: %s", path, err, disk.KeepAdvice)
}

// openLog is like [disk.OpenLog], but adds no advice to an error from reading the tail record.
func openLog(id *disk.Identity) (*disk.Log, error) {
	db, err := disk.OpenBolt(id)
	if err != nil {
		return nil, err
	}
	log, err := disk.NewLog(db, id, disk.NewHealth(func(error) {}), false)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return log, nil
}

// termOf returns the newest term that the node has taken part in, or 0.
func termOf(log *disk.Log) (uint64, error) {
	term, err := log.GetUint64([]byte(termKey))
	if disk.IsStoreFailure(err) {
		return 0, err
	}
	return term, nil
}
