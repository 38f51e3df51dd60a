package http

import (
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// The fake node uses the length of a key as its hash.
func TestPartitionForKey_HonorsHashTagsOfTables(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newPlacedCluster(3, 16))
	for _, c := range []struct{ table, key, tag, partition, tablePartition string }{
		{"orders", "{acme}/tea", "acme", "partition-4", ""},
		{"orders", "acme/tea", "", "partition-8", ""},
		{"orders", "{}/{acme}", "", "partition-9", ""},
		{"", "{acme}/tea", "acme", "partition-10", "partition-4"},
		{"", "acme/tea", "", "partition-8", ""},
		{strings.Repeat("/", maxTableBytes), strings.Repeat("/", maxKeyBytes), "", "partition-0", ""},
	} {
		query := url.Values{"key": {c.key}}
		if c.table != "" {
			query.Set("table", c.table)
		}
		w := get(h, "/partitions/key?"+query.Encode())
		var got struct {
			Key, Table, Note string
			HashTag          string `json:"hash_tag"`
			TablePartition   string `json:"table_partition"`
			Partition        struct{ ID string }
		}
		if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil || w.Code != http.StatusOK {
			t.Fatalf("key %.20q: got status %d, %v: %s", c.key, w.Code, err, w.Body)
		}
		if got.Key != c.key || got.Table != c.table || got.HashTag != c.tag || got.Partition.ID != c.partition {
			t.Errorf("got %+v, want %+v", got, c)
		}
		if got.TablePartition != c.tablePartition || (got.Note == "") != (c.tablePartition == "") {
			t.Errorf("%+v: got the table partition %q and the note %q", c, got.TablePartition, got.Note)
		}
	}
}
