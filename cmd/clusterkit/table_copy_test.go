package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica"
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
	for i := range 2500 { // several pages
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
