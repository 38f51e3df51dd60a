package reconcile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestCrashRecord_MatchesTheGoldenFile(t *testing.T) {
	golden.JSON(t, "testdata/v4-suspicion.json", map[string]crashRecord{
		protocol.SuspectTable("notes"): {Attempts: 3, Revision: 9, Parked: true},
	})
	golden.JSON(t, "testdata/v4-open-call.json", crashRecord{
		Attempts: 1, Revision: 9, Open: &isolatedCall{Node: "node-2", Incarnation: 5, Revision: 11},
	})
}

func TestCallJournal_MatchesTheGoldenFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "journal")
	journal, err := openCallJournal(path)
	if err != nil {
		t.Fatal(err)
	}
	defer journal.close()
	offset, beginErr := journal.begin("key")
	content, err := os.ReadFile(path)
	if err := errors.Join(beginErr, err); err != nil {
		t.Fatal(err)
	}
	slot := content[offset : offset+slotBytes]
	golden.Binary(t, "testdata/v1-journal-slot.golden", bytes.TrimRight(slot, "\x00"))
	if key, used := decodeSlot(slot); key != "key" || !used {
		t.Errorf("got %q, %v", key, used)
	}
}
