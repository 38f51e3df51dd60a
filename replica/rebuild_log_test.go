package replica

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

const lastValue = "the last acknowledged value"

func (l rebuildLab) writeLastValue() {
	must(l.T, l.Running()[1].App.Set(l.T.Context(), "0", lastValue))
}

// damageLastValue flips a bit in the last batch of a node's log.
func (l rebuildLab) damageLastValue(node int) {
	path := filepath.Join(server.Dir(l.Dir(node)), "wal", "segment-0.wal")
	content, err := os.ReadFile(path)
	must(l.T, err)
	offset := bytes.Index(content, []byte(lastValue))
	if offset < 0 {
		l.T.Fatal("the log does not hold the value")
	}
	must(l.T, flipByteAt(offset)(path))
}

func (l rebuildLab) checkLastValue() {
	l.T.Helper()
	l.Healthy()
	if got, err := l.Running()[1].App.Get(l.T.Context(), "0"); got != lastValue {
		l.T.Errorf("got %q, %v, want %q", got, err, lastValue)
	}
}

// The first two nodes are a quorum, so they could elect a primary that lacks the write.
func TestStart_WaitsForTheOnlyIntactCopyOfTheLastBatch(t *testing.T) {
	runRebuild(t, 3, 3, func(l rebuildLab) {
		l.writeLastValue()
		l.cutPower()
		l.damageLastValue(1)
		l.damageLastValue(2)
		before := l.storedFiles(1)
		for _, err := range l.startTogether(2) {
			wantErrorText(l.T, err, "segment-0.wal")
		}
		if !maps.Equal(before, l.storedFiles(1)) {
			l.T.Fatal("Start has changed the store")
		}
		must(l.T, errors.Join(l.startTogether(3)...))
		l.checkLastValue()
	})
}

func TestStart_NoticesAnOlderCopyOfTheLog(t *testing.T) {
	runRebuild(t, 1, 1, func(l rebuildLab) {
		l.Stop(1)
		dir, older := filepath.Join(server.Dir(l.Dir(1)), "wal"), l.T.TempDir()
		must(l.T, os.CopyFS(older, os.DirFS(dir)))
		l.Start(1)
		l.writeLastValue()
		l.Stop(1)
		must(l.T, os.RemoveAll(dir))
		must(l.T, os.CopyFS(dir, os.DirFS(older)))
		wantErrorText(l.T, l.Try(1), "delete "+dir+".end")
		must(l.T, os.Remove(dir+".end"))
		l.Start(1)
		l.awaitKeys(1)
	})
}

func TestStart_ForcedRemovalKeepsTheWritesOfOlderReplicas(t *testing.T) {
	runRebuild(t, 3, 3, func(l rebuildLab) {
		l.writeLastValue()
		for node := 1; node <= 3; node++ {
			l.Stop(node)
		}
		l.breakStore(3, "no sstable")
		must(l.T, errors.Join(l.startTogether(2)...))
		wantErrorText(l.T, l.Try(3), "clusterkit remove node-3 --force")
		must(l.T, l.Running()[1].Kit.Admin().RemoveNode(l.T.Context(), "node-3", true))
		l.Start(3)
		l.checkLastValue()
		l.awaitKeys(3)
	})
}
