package disk

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
)

// OpenBolt verifies and opens the log file, or creates it, and binds it to the identity.
func OpenBolt(id *Identity) (db *raftboltdb.BoltStore, err error) {
	path := id.path(LogFile)
	if isNonEmptyFile(path) {
		err = VerifyFile(path)
	}
	if err != nil && !id.HasLog() && !errors.Is(err, ErrInUse) && !errors.Is(err, fs.ErrPermission) {
		// The node's first start was interrupted while it created the file, so the file holds no data.
		err = os.Remove(path)
	}
	if err == nil {
		db, err = OpenFile(path, false)
	}
	if err != nil {
		return nil, openError(path, err)
	}
	if err := catchPanic(func() error { return bindLogToIdentity(db, id, path) }); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// VerifyFile checks a log file without changing it.
func VerifyFile(path string) error { return catchPanic(func() error { return verifyLogFile(path) }) }

// OpenFile opens a log file that is new, or has passed VerifyFile.
func OpenFile(path string, readOnly bool) (db *raftboltdb.BoltStore, err error) {
	err = catchPanic(func() error {
		db, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: boltOptions(readOnly)})
		return err
	})
	return db, err
}

// boltOptions returns the options for the log file. The free list is stored in the file, so that
// verifyLogFile can check it.
func boltOptions(readOnly bool) *bbolt.Options {
	return &bbolt.Options{
		Timeout:      lockTimeout, // the default of 0 would wait indefinitely
		FreelistType: bbolt.FreelistMapType,
		ReadOnly:     readOnly,
	}
}

// ErrInUse is the error of VerifyFile and OpenFile if another process holds the file.
var ErrInUse = bbolterrors.ErrTimeout

func openError(path string, err error) error {
	if errors.Is(err, ErrInUse) {
		return fmt.Errorf("raftstore: open %s: another process uses this DataDir: stop it, or choose another DataDir",
			path)
	}
	return fmt.Errorf("raftstore: open %s: %w: %s", path, err, AdviceFor(err))
}

// verifyLogFile checks the log file without changing it. It checks the pages, then the keys, and then runs
// bbolt's own consistency check.
func verifyLogFile(path string) (err error) {
	db, err := bbolt.Open(path, dbMode, boltOptions(true))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	file, err := os.ReadFile(path) //#nosec G304 -- the operator chooses DataDir
	if err != nil {
		return err
	}
	if err := catchPanic(func() error { return verifyPages(file) }); err != nil {
		return err
	}
	tx, err := db.Begin(false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, tx.Rollback()) }()
	if err := tx.ForEach(verifyBucketKeys); err != nil {
		return err
	}
	for problem := range tx.Check() {
		err = errors.Join(err, problem)
	}
	return err
}

// verifyBucketKeys returns an error if the bucket has a key that ClusterKit never writes.
func verifyBucketKeys(name []byte, b *bbolt.Bucket) error {
	return b.ForEach(func(k, v []byte) error {
		if v == nil || !isKnownKey(string(name), k) {
			return fmt.Errorf("bucket %.64q holds the unknown key %.64q", name, k)
		}
		return nil
	})
}

// isKnownKey reports whether key is valid in the given raft-boltdb bucket.
func isKnownKey(bucket string, key []byte) bool {
	switch bucket {
	case "logs":
		return len(key) == 8 // a big-endian uint64 index
	case "conf":
		return slices.ContainsFunc([][]byte{keyTerm, keyVoteTerm, keyVotedFor, KeyUUID, keyFormat, keySnapshot},
			func(k []byte) bool { return bytes.Equal(k, key) })
	}
	return false
}

// bindLogToIdentity writes the identity's UUID into a new log. It rejects a log that has another UUID. It
// also rejects a log without a UUID if the identity has had a log before.
func bindLogToIdentity(db *raftboltdb.BoltStore, id *Identity, path string) error {
	owner, err := db.Get(KeyUUID)
	if IsStoreFailure(err) {
		return fmt.Errorf("raftstore: read %s: %w: %s", path, err, AdviceFor(err))
	}
	last, err := db.LastIndex()
	if err != nil {
		return fmt.Errorf("raftstore: read %s: %w: %s", path, err, AdviceFor(err))
	}
	switch {
	case string(owner) == id.UUID():
		return id.markLogCreated()
	case owner != nil || id.HasLog():
		return lostLogError(path)
	case last != 0:
		return fmt.Errorf("raftstore: %s holds entries of an unknown node: %s", path, moveAsideAdvice)
	}
	if err := db.Set(KeyUUID, []byte(id.UUID())); err != nil {
		return fmt.Errorf("raftstore: write %s: %w: DataDir must have free space", path, err)
	}
	return id.markLogCreated()
}
