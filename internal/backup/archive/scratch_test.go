package archive

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// fullDisk has no room for a table file.
type fullDisk struct{ vfs.FS }

func (d fullDisk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") {
		return nil, syscall.ENOSPC
	}
	return d.FS.Create(name, category)
}

func TestScratch_ReportsAFullDiskInsteadOfWaiting(t *testing.T) {
	t.Parallel()
	const rowBytes, rows = 64 << 10, 3 * scratchMemoryBytes / (64 << 10)
	for _, isFull := range []bool{false, true} {
		disk := vfs.Default
		if isFull {
			disk = fullDisk{disk}
		}
		store, err := openScratchIn(disk, t.TempDir(), scratchMemoryBytes)
		must(t, err)
		s := &scratch{store: store}
		row := storedChange{Change: tablebackup.Change{Kind: tablebackup.ChangePut}}
		row.Table, row.Value = modelTable, make([]byte, rowBytes)
		for i := 0; i < rows && err == nil; i++ {
			row.Key = fmt.Append(nil, i)
			err = s.put(row)
		}
		if errors.Is(err, syscall.ENOSPC) != isFull || strings.Contains(fmt.Sprint(err), "TMPDIR") != isFull {
			t.Errorf("with a full disk %t, got the error %v", isFull, err)
		}
		if first, err := s.get(modelTable, []byte("0")); len(first.Value) != rowBytes || err != nil {
			t.Errorf("the first row has %d bytes, and the error %v", len(first.Value), err)
		}
		s.close()
	}
}

func TestScratch_AscendsWithinAPrefix(t *testing.T) {
	t.Parallel()
	s, err := openScratchIn(vfs.Default, t.TempDir(), smallMemtableBytes)
	must(t, err)
	defer s.Close()
	for _, key := range []string{"b", "a\xff\xff", "a\xff2", "a\xff1", "a\xff", "a\xfe"} {
		must(t, s.Set([]byte(key), nil))
	}
	for from, want := range map[string]string{"": ",1,2,\xff,", "2": "2,\xff,"} {
		got := ""
		for item, err := range s.Ascend([]byte("a\xff"), []byte(from)) {
			must(t, err)
			got += string(item.Suffix) + ","
		}
		if got != want {
			t.Errorf("from %q: got %q, want %q", from, got, want)
		}
	}
}
