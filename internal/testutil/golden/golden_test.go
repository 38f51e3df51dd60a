package golden

import "testing"

func TestIsFrozen(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]bool{
		"testdata/v7.golden":                                   true,
		"gossip/testdata/v18-hello.golden":                     true,
		"raftstore/fsm/testdata/log/v13/split":                 true,
		"raftstore/internal/disk/testdata/identity-12.json":    true,
		"internal/backup/testdata/backup_v2.golden":            true,
		"replica/internal/wal/testdata/version1.golden":        true,
		"cmd/clusterkit/testdata/releases/0.1.0/crash.tar.zst": true,
		"ring/testdata/vectors.json":                           true,

		"http/testdata/status.json":                   false,
		"internal/codec/testdata/types.golden":        false,
		"raftstore/fsm/testdata/scripts/volatile.txt": false,
		"raftstore/fsm/testdata/scripts/split-2.txt":  false,
		"docs/v1-notes.md":                            false,
	} {
		if got := IsFrozen(path); got != want {
			t.Errorf("IsFrozen(%q) = %v, want %v", path, got, want)
		}
	}
}
