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
	r.Add(figures.Entry{Name: "peer", Setting: "fast"}, trial{"kill_ms": 40, "hang_ms": 500, "restart_ms": 20, "lost": 3}, nil)
	var b strings.Builder
	if err := r.Page(&b, page); err != nil {
		t.Fatal(err)
	}
	if want := "| peer | fast | 40 | 500 | 20 | 3 |"; !strings.Contains(b.String(), want) {
		t.Errorf("no %q in\n%s", want, &b)
	}
}

func TestSlotOfKey(t *testing.T) {
	t.Parallel()
	if got := slotOf("123456789"); got != 0x31C3 { // the check value of the specification, below 16,384
		t.Errorf("slot %#x", got)
	}
}
