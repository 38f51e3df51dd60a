package disk

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// verifyLogFile accepts an intact file, and rejects a bad meta page checksum and an unknown key.
func TestVerifyLogFile_DetectsCorruption(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), LogFile)
	db, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: boltOptions(false)})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(db.StoreLogs(makeEntries(1, 900)), db.Close()); err != nil {
		t.Fatal(err)
	}
	original, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := verifyLogFile(path); err != nil {
		t.Fatal(err)
	}
	flipByte(t, path, newestMetaOffset(t, path)+pageHeaderSize+metaTxIDOffset)
	wantError(t, verifyLogFile(path), "checksum")
	if err := os.WriteFile(path, original, 0o600); err != nil {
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
	wantError(t, verifyLogFile(path), "unknown key")
}

func TestCatchPanic_ReturnsPanicAsError(t *testing.T) {
	t.Parallel()
	wantError(t, catchPanic(func() error { panic("stand-in failed") }), "damaged", "stand-in failed")
	wantError(t, catchPanic(func() error { return os.ErrClosed }), "closed")
	if err := catchPanic(func() error { return nil }); err != nil {
		t.Error(err)
	}
}

// newestMetaOffset returns the file offset of the meta page of the newest transaction.
func newestMetaOffset(t *testing.T, path string) int64 {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	page := os.Getpagesize()
	txid := func(at int) uint64 { return binary.NativeEndian.Uint64(b[at+pageHeaderSize+metaTxIDOffset:]) }
	if txid(0) > txid(page) {
		return 0
	}
	return int64(page)
}

func flipByte(t *testing.T, path string, at int64) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[at] ^= 1
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}
