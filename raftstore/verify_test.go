package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/skshohagmiah/clusterkit/internal/fuzz"
)

// TestTheLogIsVerified before bbolt's own check reads it.
func TestTheLogIsVerified(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), logFile)
	db, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: boltOptions(false)})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(db.StoreLogs(logsOf(1, 900)), db.Close()); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := verify(path); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, fuzz.BeyondItsPage(whole), 0o600); err != nil {
		t.Fatal(err)
	}
	wantError(t, verify(path), "slice bounds")
	if err := os.WriteFile(path, whole, 0o600); err != nil {
		t.Fatal(err)
	}
	flipByte(t, path, newestMeta(t, path)+16+48)
	wantError(t, verify(path), "checksum")
	if err := os.WriteFile(path, whole, 0o600); err != nil {
		t.Fatal(err)
	}
	b, err := bbolt.Open(path, dbMode, boltOptions(false))
	if err != nil {
		t.Fatal(err)
	}
	err = b.Update(func(tx *bbolt.Tx) error { return tx.Bucket([]byte("logs")).Put([]byte("stray"), nil) })
	if err := errors.Join(err, b.Close()); err != nil {
		t.Fatal(err)
	}
	wantError(t, verify(path), "unknown key")
}

func TestALibraryThatPanicsEndsNoProcess(t *testing.T) {
	t.Parallel()
	wantError(t, contained(func() error { panic("page 7") }), "damaged", "page 7")
	wantError(t, contained(func() error { return os.ErrClosed }), "closed")
	if err := contained(func() error { return nil }); err != nil {
		t.Error(err)
	}
}
