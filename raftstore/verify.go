package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"slices"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
)

// openBolt opens or creates the log and ties it to the identity.
func openBolt(id *Identity) (db *raftboltdb.BoltStore, err error) {
	path := id.path(logFile)
	if hasBytes(path) {
		err = contained(func() error { return verify(path) })
	}
	if err != nil && !id.hasLog() && !errors.Is(err, bbolterrors.ErrTimeout) && !errors.Is(err, fs.ErrPermission) {
		// The first start was interrupted while the file was made: it was never used.
		err = os.Remove(path)
	}
	if err == nil {
		err = contained(func() error {
			db, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: boltOptions(false)})
			return err
		})
	}
	if err != nil {
		return nil, openError(path, err)
	}
	if err := contained(func() error { return bind(db, id, path) }); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// boltOptions keeps the free list in the file, so that pages are read on the caller's
// goroutine alone, where whatever a damaged one does can be turned into an error.
func boltOptions(readOnly bool) *bbolt.Options {
	return &bbolt.Options{
		Timeout:      lockWait, // 0 waits for ever
		FreelistType: bbolt.FreelistMapType,
		ReadOnly:     readOnly,
	}
}

func openError(path string, err error) error {
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return fmt.Errorf("raftstore: open %s: another process uses this DataDir: stop it, or choose another DataDir",
			path)
	}
	return fmt.Errorf("raftstore: open %s: %w: the file must be writable and undamaged; if it is damaged, %s",
		path, err, remedy)
}

// verify reads every page that can be reached, on this goroutine, before bbolt's own
// check looks for the rest: what keys branches have, and pages that are lost.
func verify(path string) (err error) {
	db, err := bbolt.Open(path, dbMode, boltOptions(true)) // so the list of free pages is not read yet
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if runtime.GOOS != "wasip1" { // there something without pages stands in for bbolt
		file, err := os.ReadFile(path) //#nosec G304 -- the file lies in DataDir, which the operator names
		if err != nil {
			return err
		}
		if err := contained(func() error { return verifyPages(file) }); err != nil {
			return err
		}
	}
	tx, err := db.Begin(false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, tx.Rollback()) }()
	if err := tx.ForEach(walk); err != nil {
		return err
	}
	for problem := range tx.Check() {
		err = errors.Join(err, problem)
	}
	return err
}

// walk refuses keys that nobody has written: what stood there is forgotten.
func walk(name []byte, b *bbolt.Bucket) error {
	return b.ForEach(func(k, v []byte) error {
		if v == nil || !known(string(name), k) {
			return fmt.Errorf("bucket %.64q holds the unknown key %.64q", name, k)
		}
		return nil
	})
}

// known reports whether a key is one that may be in a bucket of raft-boltdb.
func known(bucket string, key []byte) bool {
	switch bucket {
	case "logs":
		return len(key) == 8
	case "conf":
		return slices.ContainsFunc([][]byte{keyTerm, keyVoteTerm, keyVotedFor, keyUUID, keyForm, keySnapshot},
			func(k []byte) bool { return bytes.Equal(k, key) })
	}
	return false
}

// bind writes the identity's UUID into a new log, and refuses a log that
// carries another one, or none although the identity has had a log.
func bind(db *raftboltdb.BoltStore, id *Identity, path string) error {
	owner, err := db.Get(keyUUID)
	if failed(err) {
		return fmt.Errorf("raftstore: read %s: %w: %s", path, err, remedy)
	}
	last, err := db.LastIndex()
	if err != nil {
		return fmt.Errorf("raftstore: read %s: %w: %s", path, err, remedy)
	}
	switch {
	case string(owner) == id.UUID():
		return id.markLog()
	case owner != nil || id.hasLog():
		return lostLog(path)
	case last != 0:
		return fmt.Errorf("raftstore: %s holds entries of an unknown node: "+
			"wipe the whole DataDir to join as a new node", path)
	}
	if err := db.Set(keyUUID, []byte(id.UUID())); err != nil {
		return fmt.Errorf("raftstore: write %s: %w: DataDir must have room", path, err)
	}
	return id.markLog()
}
