package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
)

func TestBolt_KeepsItsData(t *testing.T) {
	clustertest.CheckStore(t, clustertest.Store[*database]{
		Setup: func(node *clusterkit.ClusterKit) *database {
			dir := clustertest.DataDir(node)
			if err := os.MkdirAll(dir, 0o700); err != nil {
				panic(err)
			}
			d, err := open(node, filepath.Join(dir, "kv.db"))
			if err != nil {
				panic(err)
			}
			return d
		},
		Write:  (*database).set,
		Read:   (*database).get,
		Delete: func(d *database, ctx context.Context, key string) error { return d.set(ctx, key, "") },
		Close:  (*database).Close,
	})
}

// docs/own-storage.md promises this size.
func TestBolt_HasAtMost80Lines(t *testing.T) {
	source, err := os.ReadFile("backend.go")
	if lines := bytes.Count(source, []byte("\n")); err != nil || lines > 80 {
		t.Errorf("backend.go has %d lines (error %v), want at most 80", lines, err)
	}
}
