package storage

import (
	"errors"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

func TestSeal_MatchesTheGoldenFile(t *testing.T) {
	golden.Binary(t, "testdata/v1-seal.golden", seal{Manifest: 1, Length: 2, Checksum: 3}.encode())
}

// The test cuts the power before each operation of a store. Each run of the store starts a new manifest.
func TestCheckFiles_AcceptsEveryCrash(t *testing.T) {
	disk := vfs.NewCrashableMem()
	crash := vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(1, 2))}
	var mu sync.Mutex
	checkCrashes := errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		for range 16 {
			if err := CheckFiles(Config{Dir: "data", SealPath: "seal", FS: disk.CrashClone(crash)}, false); err != nil {
				t.Errorf("a crash before %+v: %v", op, err)
			}
		}
		return nil
	})
	for run := range byte(3) {
		previous := readSeal(disk, "seal")
		db, err := Open(Config{Dir: "data", SealPath: "seal", FS: errorfs.Wrap(disk, checkCrashes), ReserveBytes: -1})
		if err != nil {
			t.Fatal(err)
		}
		batch := db.NewBatch()
		batch.Set([]byte{run}, []byte("value"))
		if err := errors.Join(batch.Commit(), db.Flush(t.Context()), db.Close()); err != nil {
			t.Fatal(err)
		}
		if sealed := readSeal(disk, "seal"); sealed.Manifest <= previous.Manifest {
			t.Errorf("got the seal %+v after %+v", sealed, previous)
		}
	}
}
