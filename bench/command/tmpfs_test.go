package command

import "testing"

func TestDurabilityOnTmpfs(t *testing.T) {
	for durability, want := range map[string]string{
		"3 disks":              "memory (tmpfs) of 3 nodes",
		"2 of 3 disks":         "memory (tmpfs) of 2 of 3 nodes",
		"1 disk":               "memory (tmpfs) of 1 node",
		"the primary's memory": "the primary's memory",
		"no disk":              "no disk",
		"memory of 3 nodes":    "memory of 3 nodes",
	} {
		if got := durabilityOnTmpfs(durability); got != want {
			t.Errorf("%q becomes %q, want %q", durability, got, want)
		}
	}
}
