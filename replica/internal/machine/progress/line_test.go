package progress

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// newSlowScene returns a scene in which commands wait for "c", which has no credit left.
func newSlowScene() *scene {
	s := newScene(topology.ReplicaInSync, topology.ReplicaInSync)
	for s.now <= 2*slowTimeout {
		s.applySlowly()
	}
	s.followers["c"].credit = 0
	return s
}

// applySlowly lets "c" apply one command in half a second.
func (s *scene) applySlowly() {
	slow := with(applying(0, 0), func(r *Report) { r.Lag, r.Commands = time.Second, s.reports["c"].Commands+1 })
	s.reports = map[string]Report{"a": applying(0, 0), "b": applying(0, 0), "c": slow}
	s.now += 500 * time.Millisecond
	s.update()
}

func TestAdmit_ServesWaitingCallsInOrder(t *testing.T) {
	t.Parallel()
	s := newSlowScene()
	s.Admit(protocol.CallID{255}) // Its caller gives up.
	var admitted []byte
	for newest := range byte(8) {
		s.applySlowly()
		for age := range newest + 1 { // The older a call is, the later its attempt arrives.
			if call := newest - age; !slices.Contains(admitted, call) && s.Admit(protocol.CallID{call}) == "" {
				admitted = append(admitted, call)
			}
		}
	}
	// The credit that was kept for the abandoned call lets call 2 overtake.
	if want := []byte{2, 0, 1, 3, 4, 5}; !slices.Equal(admitted, want) {
		t.Errorf("admitted the calls %v, want %v", admitted, want)
	}
}

func TestAdmit_CallersThatGiveUpCostOneCommandInAll(t *testing.T) {
	t.Parallel()
	s := newSlowScene()
	admitted := 0
	for round := range byte(40) {
		s.applySlowly()
		for caller := range byte(2 * maxWaiting) {
			if s.Admit(protocol.CallID{round, caller}) == "" {
				admitted++
			}
		}
		if waiting := len(s.waiting.places); waiting > maxWaiting {
			t.Fatalf("the line has %d calls", waiting)
		}
	}
	if admitted < 29 || admitted > 30 {
		t.Errorf("admitted %d commands while the follower applied 40, want 29 or 30", admitted)
	}
}
