package storage

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestMemoryFS_FreesSSTableAfterLastReference(t *testing.T) {
	fs, content := newMemoryFS(), noise(chunkBytes+100)
	file, err := fs.Create("a.sst", "")
	check(t, err)
	_, err = file.Write(content)
	check(t, errors.Join(err, file.Close(), fs.Link("a.sst", "b.sst"), fs.Remove("a.sst")))
	file, err = fs.Open("b.sst")
	check(t, errors.Join(err, fs.Remove("b.sst")))
	got, err := io.ReadAll(file)
	check(t, err)
	if !bytes.Equal(got, content) || fs.resident.Load() < int64(len(content)) {
		t.Errorf("an open sstable has %d bytes and counts as %d, want %d", len(got), fs.resident.Load(), len(content))
	}
	check(t, file.Close())
	if resident := fs.resident.Load(); resident != 0 {
		t.Errorf("%d bytes remain", resident)
	}
}

func TestVolatile_ReclaimsOverwrittenValuesAndFreesAllOnClose(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db := open(t, Config{Volatile: true, MemoryBytes: 32 * mib})
		const keys, valueBytes = 1700, 8000
		for n := range 3 * keys {
			eventually(t, "there is space", func() bool { return !db.Full() })
			check(t, set(db, key(n%keys%64, n%keys), noise(valueBytes)))
		}
		check(t, db.Close())
		if resident := db.memory.resident.Load(); resident != 0 {
			t.Errorf("%d bytes remain after Close", resident)
		}
	})
}

func TestVolatile_ReservesBuffersForLargeValues(t *testing.T) {
	db := open(t, Config{Volatile: true})
	before := db.freeBytes()
	check(t, errors.Join(set(db, key(1, 1), noise(mib)), set(db, key(1, 2), nil)))
	if reserved := before - db.freeBytes(); reserved < 48*mib || reserved > 50*mib {
		t.Errorf("a value of 1 MiB reserves %d bytes, want 48 MiB", reserved)
	}
}

func TestOpen_RejectsBudgetWithoutRoomForData(t *testing.T) {
	_, err := Open(Config{Volatile: true, MemoryBytes: 32 * mib, CacheBytes: 16 * mib})
	if err == nil || !strings.Contains(err.Error(), "lower CacheBytes") {
		t.Errorf("got error %v, want the advice to lower CacheBytes", err)
	}
}
