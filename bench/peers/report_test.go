package main

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/lab/figures"
)

// TestPage: what a trial measures is where the page looks for it.
func TestPage(t *testing.T) {
	t.Parallel()
	r := newReport("make bench-peers")
	r.Add(figures.Entry{Name: "peer", Setting: "fast"},
		trial{"kill_ms": 40, "kill_back_ms": 9, "hang_ms": 500, "restart_ms": 20, "lost": 3}, nil)
	r.Add(figures.Entry{Name: "peer", Setting: "slow"}, trial{"kill_ms": 400, "reads_per_second_64": 200}, nil)
	r.Add(figures.Entry{Name: figures.Ours, Setting: "Table"}, trial{"kill_ms": 10, "reads_per_second_64": 100}, nil)
	var b strings.Builder
	if err := r.Page(&b, page); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"| peer | fast | 40 | 9 | 500 | – | 20 | 3 |",
		"| Table: 10 | peer, fast: 40 | **4.0×** |",
		"| Table: 100 | peer, slow: 200 | **0.5×** |",
	} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("no %q in\n%s", want, &b)
		}
	}
}

func TestSlotOfKey(t *testing.T) {
	t.Parallel()
	if got := slotOf("123456789"); got != 0x31C3 { // the check value of the specification, below 16,384
		t.Errorf("slot %#x", got)
	}
}
