package store_test

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/store"
)

// writeAsVersion11 rewrites the record and the bookmark of a stopped node in the formats of cluster version 11.
func (l *lab) writeAsVersion11(node int) {
	type position struct{ Epoch, Sequence uint64 }
	var record struct {
		Bookmark struct {
			ID    string
			Count uint64
		}
		Start    uint64
		Replicas map[int]struct{ Complete, Newest position }
	}
	content, err := os.ReadFile(l.recordPath(node))
	if err == nil {
		err = json.Unmarshal(content, &record)
	}
	replicas := make(map[int][2]position)
	for index, saved := range record.Replicas {
		replicas[index] = [2]position{saved.Complete, saved.Newest}
	}
	content, _ = json.Marshal(map[string]any{
		"Format": 1, "Bookmark": record.Bookmark, "Start": record.Start, "Replicas": replicas,
	})
	if err == nil {
		err = os.WriteFile(l.recordPath(node), content, 0o600)
	}
	if err != nil {
		l.t.Fatal(err)
	}
	text, _ := l.databases[node].Bookmark(l.t.Context())
	_ = l.databases[node].SwapBookmark(l.t.Context(), text, text[:strings.LastIndexByte(text, '.')])
}

func TestRecord_OfVersion11KeepsItsPositionsThroughAnInterruptedStart(t *testing.T) {
	for name, failedStarts := range map[string]int{"first start": 0, "after a failed start": 1} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				l.fill("key")
				l.stop(1)
				l.writeAsVersion11(1)
				l.fill("missed")
				for range failedStarts {
					l.databases[1].Intercept(func(context.Context, string, int, []store.Change) error {
						return errBroken
					})
					if l.Start(1) == nil {
						t.Fatal("the node has started without its database")
					}
					l.databases[1].Repair()
					if record, _ := os.ReadFile(l.recordPath(1)); !strings.HasPrefix(string(record), `{"Format":1,`) {
						t.Errorf("the old build cannot read the record %s", record)
					}
				}
				l.start(1)
				l.awaitHealth()
				if l.loads() > 0 {
					t.Errorf("the node has copied %d partitions", l.loads())
				}
			})
		})
	}
}
