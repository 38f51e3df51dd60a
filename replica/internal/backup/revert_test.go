package backup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

func rowWrite(table, key string, content *tablebackup.RowContent) tablebackup.RowWrite {
	return tablebackup.RowWrite{Row: tablebackup.Row{Table: table, Key: []byte(key)}, Content: content}
}

func parseWrites(writes ...tablebackup.RevertWrite) ([]*router.ConditionalWrite, error) {
	return parseRevert(&tablebackup.RevertRequest{Formats: map[string]uint32{"stock": 1}, Writes: writes})
}

// The CLI cannot import package protocol, so package tablebackup repeats its limits.
func TestRevert_LargestWriteFitsAPartition(t *testing.T) {
	t.Parallel()
	var largest tablebackup.RevertWrite
	free := tablebackup.MaxRevertBytes
	for i := range tablebackup.MaxRevertRows {
		largest = append(largest, rowWrite("stock", fmt.Sprint("{tag}", i), &tablebackup.RowContent{}))
		free -= largest[i].Size()
	}
	for i := 0; free > 0; i++ {
		largest[i].Content.Value = make([]byte, min(free, protocol.MaxValueBytes))
		free -= len(largest[i].Content.Value)
	}
	writes, err := parseWrites(largest)
	if err != nil {
		t.Fatal(err)
	}
	request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Calls: make([]protocol.Call, 1), Mutations: writes[0].Mutations,
	}}
	if err := request.Validate(); err != nil {
		t.Error(err)
	}
	largest[len(largest)-1].Content.Value = []byte{0}
	if _, err := parseWrites(largest); err == nil {
		t.Error("a write with one more byte is accepted")
	}
}

func TestRevert_RefusesMalformedWrites(t *testing.T) {
	t.Parallel()
	row := rowWrite("stock", "a", nil)
	for want, writes := range map[string][]tablebackup.RevertWrite{
		"has 0 rows":       {{}},
		"the hash tags":    {{row, rowWrite("stock", "b", nil)}},
		"lacks the format": {{rowWrite("locks", "a", nil)}},
		"is malformed":     {{row}, {row}},
		"TTL is negative":  {{rowWrite("stock", "a", &tablebackup.RowContent{TTL: -time.Hour})}},
	} {
		if _, err := parseWrites(writes...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
