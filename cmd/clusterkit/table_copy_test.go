package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// restoreAs backs up the node, and restores one table under another name.
func (n *tableNode) restoreAs(table, name string) {
	n.t.Helper()
	_, backup, _ := runCLI(n.ctx, "backup", "--addr", n.addr)
	file := filepath.Join(n.t.TempDir(), "backup")
	n.must(os.WriteFile(file, []byte(backup), 0o600))
	code, _, stderr := runCLI(n.ctx, "restore", file, "--table", table, "--as", name, "--addr", n.addr)
	if code != exitOK {
		n.t.Fatal(stderr)
	}
}

func TestTableCopy_AddsOnlyTheMissingKeys(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	many := make(map[string]testUser)
	for i := range 2500 {
		many[fmt.Sprint("many/", i)] = testUser{Name: "old"}
	}
	// JSON can carry neither this key, nor the score, nor the hash.
	const oddKey = "odd/\xff"
	n.must(errors.Join(n.users.SetMany(n.ctx, many),
		n.users.Set(n.ctx, oddKey, testUser{Score: math.Inf(1), Hash: "secret"}, replica.WithTTL(time.Hour))))
	n.restoreAs("users", "old")
	n.run(exitOK, "", "delete users --all")
	n.must(n.users.Set(n.ctx, "many/7", testUser{Name: "new"}))
	n.run(exitOK, "", "alter users --ttl 1m")
	remaining := func(table, key string) time.Duration {
		var entry tableEntry
		n.must(json.Unmarshal([]byte(n.run(exitOK, "", "get -o json "+table+" "+key)), &entry))
		ttl, err := time.ParseDuration(cmp.Or(entry.TTL, "0"))
		n.must(err)
		return ttl
	}
	before := remaining("old", oddKey)

	n.run(exitOK, "Copied 1 key, and skipped 0 keys", "copy old users --prefix odd/")
	n.run(exitOK, "Copied 2,499 keys, and skipped 2 keys", "copy old users")
	n.run(exitOK, `"skipped": 2501`, "copy old users -o json")

	n.run(exitOK, "new", "get users many/7")
	if got, err := n.users.Get(n.ctx, oddKey); err != nil || got.Hash != "secret" || !math.IsInf(got.Score, 1) {
		t.Errorf("got %+v, %v, want the whole value", got, err)
	}
	if got := remaining("users", oddKey); got > before || got < 50*time.Minute {
		t.Errorf("the copy expires in %v, want a little less than %v", got, before)
	}
	if got := remaining("users", "many/8"); got != 0 {
		t.Errorf("the copy of a key without a TTL expires in %v", got)
	}

	n.run(exitFailed, "another codec or type", "copy old files")
	n.run(exitFailed, "has no table", "copy old nothing")
	n.run(exitFailed, "has no table", "copy nothing users")
	n.run(exitFailed, "to itself", "copy users users")
}

func TestTableCopy_CountsEachKeyOnceAcrossPagesAndConcurrentCopies(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	const total = 1<<15 + 100 // more than a page
	all, kept := make(map[string]testUser), make(map[string]testUser)
	for i := range total {
		all[fmt.Sprint(i)] = testUser{Name: "old"}
		if i%3 == 0 {
			kept[fmt.Sprint(i)] = testUser{Name: "new"}
		}
	}
	n.must(n.users.SetMany(n.ctx, all))
	n.restoreAs("users", "old")
	n.run(exitOK, "", "delete users --all")
	n.must(n.users.SetMany(n.ctx, kept))

	var results [2]tableapi.CopyResult
	var copies sync.WaitGroup
	for i := range results {
		copies.Go(func() {
			_, stdout, stderr := runCLI(n.ctx, "table", "copy", "old", "users", "-o", "json", "--addr", n.addr)
			if err := json.Unmarshal([]byte(stdout), &results[i]); err != nil {
				t.Error(err, stderr)
			}
		})
	}
	copies.Wait()

	a, b := results[0], results[1]
	if a.Copied+b.Copied != total-len(kept) || a.Copied+a.Skipped != total || b.Copied+b.Skipped != total {
		t.Errorf("got %+v, want %d keys in each, and %d copies in all", results, total, total-len(kept))
	}
	maps.Copy(all, kept)
	got, err := n.users.GetMany(n.ctx, slices.Collect(maps.Keys(all))...)
	if err != nil || !maps.EqualFunc(got, all, func(a, b testUser) bool { return a.Name == b.Name }) {
		t.Errorf("got %d keys and %v, want the %d new values, and the old ones elsewhere", len(got), err, len(kept))
	}
}
