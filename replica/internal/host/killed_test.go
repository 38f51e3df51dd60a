package host

import (
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/checkpoint"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// unsynced is the disk of a process that is killed when it has written, and before it has synced.
type unsynced struct{ disk.Disk }

type unsyncedFile struct{ disk.File }

func (u unsynced) Open(name string) (disk.File, error) {
	f, err := u.Disk.Open(name)
	return unsyncedFile{f}, err
}

func (unsyncedFile) Sync() error { return nil }

// TestKilledInCheckpoint: the next process finds entries in the file, which a power cut may still take.
func TestKilledInCheckpoint(t *testing.T) {
	durable(t, 1, func(l hosts) {
		l.order = rand.New(rand.NewPCG(3, 1)) //#nosec G404 -- one by which the cut takes it
		l.bulk = 200 << 10                    // for a file
		l.must(0)
		time.Sleep(time.Second)
		l.bulk = 4000
		want, p := l.must(0), l.Running()[1].App.part(0)
		l.Stop(1)
		file, err := checkpoint.Read(unsynced{l.disks["node-1"]}, "partition-0",
			func(replog.Place, io.Reader) error { return nil }, func([]replog.Entry) {})
		if err != nil || file.Append(p.log.ToApply(p.filed, 1<<20)) != nil {
			l.T.Fatal("no checkpoint:", err)
		}
		l.Start(1)
		l.must(0)
		l.cut(1)
		l.Start(1)
		if got := l.must(0); got != want+2 {
			l.T.Errorf("the sum is %d, want %d", got, want+2)
		}
	})
}
