package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	bbolterrors "go.etcd.io/bbolt/errors"
)

// ReadExistingIdentity locks a DataDir and reads its identity. Unlike ReadIdentity, it creates only the lock file. An
// empty nodeID matches any node.
func ReadExistingIdentity(dir, nodeID string) (*Identity, error) {
	path := filepath.Join(dir, IdentityFile)
	// Check before locking, so that no lock file is left in an unrelated directory.
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("raftstore: %s is not a DataDir: it has no %s: "+
			"name the DataDir of a node that has been a member", dir, IdentityFile)
	} else if err != nil {
		return nil, fmt.Errorf("raftstore: read %s: %w: run as the node's OS user", path, err)
	}
	return lockIdentity(dir, func(i *Identity) error { return i.load(nodeID, KeepAdvice) })
}

// OpenLogReadOnly verifies and opens the existing log file of a stopped node. It changes no file.
func OpenLogReadOnly(id *Identity) (*Log, error) {
	path := id.path(LogFile)
	var db *raftboltdb.BoltStore
	var owner []byte
	err := catchPanic(func() (err error) {
		if err := verifyLogFile(path); err != nil {
			return err
		}
		db, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: boltOptions(true)})
		if err == nil {
			owner, _ = db.Get(keyUUID) // a missing owner fails the comparison below
		}
		return err
	})
	switch {
	case errors.Is(err, bbolterrors.ErrTimeout):
		return nil, openError(path, err)
	case err != nil:
		return nil, fmt.Errorf("raftstore: open %s: %w: %s", path, err, KeepAdvice)
	case string(owner) != id.UUID():
		return nil, errors.Join(fmt.Errorf("raftstore: %s is not the log that node %s wrote under this identity: "+
			"restore the DataDir from one copy", path, id.NodeID()), db.Close())
	}
	log, err := newLog(db, id, NewHealth(func(error) {}), true)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%w: %s", err, KeepAdvice), db.Close())
	}
	return log, nil
}

// OpenLogForRecovery is like OpenLog, but does not add ReplaceAdvice to an error from reading the tail record.
func OpenLogForRecovery(id *Identity) (*Log, error) {
	db, err := openBolt(id)
	if err != nil {
		return nil, err
	}
	log, err := newLog(db, id, NewHealth(func(error) {}), false)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return log, nil
}

// Term returns the newest term that the node has taken part in, or 0.
func (l *Log) Term() (uint64, error) {
	term, err := l.GetUint64(keyTerm)
	if isStoreFailure(err) {
		return 0, err
	}
	return term, nil
}
