package topology

import (
	"strings"
	"testing"
)

func TestWaiting(t *testing.T) {
	t.Parallel()
	s := &script{t: t, top: &Topology{}}
	for _, line := range []string{
		"found partitions=3", "register a b c", "place 0 a b", "place 1 a b", "place 2 c", "ack 0 b copied",
	} {
		s.run(line)
	}
	if w := s.top.Waiting(); len(w) != 0 {
		t.Fatalf("with everybody there: %v", w)
	}
	s.run("cut a c")
	w := s.top.Waiting()
	if len(w) != 2 {
		t.Fatalf("%v", w)
	}
	for i, want := range []string{"partition-1 waits for a: start it with its data; or take what b has",
		"partition-2 waits for c: start it with its data; or take what a node has"} {
		if got := w[i].String(); !strings.HasPrefix(got, want) {
			t.Errorf("got %s, want %s…", got, want)
		}
	}
	// A disk that is lost is waited for no more, and there is a way out.
	s.run("register c uuid=new")
	if w, _ := s.top.Waits(s.top.Partitions[2]); len(w.For) != 0 ||
		!strings.Contains(w.String(), "every complete copy is lost") {
		t.Errorf("%v", w)
	}
	s.run("promote 2 c")
	s.run("promote 1 b")
	if w := s.top.Waiting(); len(w) != 0 {
		t.Errorf("after the operator's word: %v", w)
	}
}

func TestWaitingSince(t *testing.T) {
	t.Parallel()
	w := Waiting{For: []string{"a", "b"}, Since: 1_766_493_005_123, Partitions: []string{"partition-0", "partition-3"}}
	if got := w.String(); !strings.HasPrefix(got, "2 partitions wait for a or b, down since 12:30:05 UTC: ") {
		t.Error(got)
	}
}
