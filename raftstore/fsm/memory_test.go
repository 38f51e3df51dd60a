package fsm

import (
	"runtime"
	"testing"
)

// A topology must not reference its predecessor. Otherwise a node would retain every version since it started.
func TestApply_DoesNotRetainOldVersions(t *testing.T) {
	topo := sampleTopology(t)
	freed := make(chan struct{}, 100)
	index := topo.Version
	for i := range 100 {
		old := topo
		runtime.AddCleanup(old, func(struct{}) { freed <- struct{}{} }, struct{}{})
		index++
		var outcomes []Outcome
		topo, outcomes = Apply(topo, index, Entry{Commands: []Command{PutData{Key: "k", Value: []byte{byte(i)}}}})
		if !outcomes[0].Changed() {
			t.Fatal(outcomes[0].Reason)
		}
	}
	freedCount := 0
	for range 10 {
		runtime.GC()
		for len(freed) > 0 {
			<-freed
			freedCount++
		}
		if freedCount >= 99 {
			break
		}
		runtime.Gosched()
	}
	if freedCount < 90 {
		t.Errorf("got %d of 100 old versions freed, want at least 90", freedCount)
	}
	runtime.KeepAlive(topo)
}
