package workload

import "testing"

func TestPause_CountsAnOverlapOfSaveAndLoadOnce(t *testing.T) {
	for loadStart, want := range map[int64]Pause{
		15: {Total: 99, Copying: 70, Beyond: 29},              // streamed
		60: {Total: 99, Copying: 60, Between: 10, Beyond: 29}, // buffered
	} {
		touched := Touched{PreviousCall: 1, SaveStart: 10, SaveEnd: 50, LoadStart: loadStart, LoadEnd: 80, Call: 100}
		if got := touched.Pause(); got != want {
			t.Errorf("Load starts at %d: got %+v, want %+v", loadStart, got, want)
		}
	}
}
