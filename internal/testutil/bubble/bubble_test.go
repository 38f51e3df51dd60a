package bubble_test

import (
	"runtime"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestBubble_LimitsGOMAXPROCSUnderRaceDetector(t *testing.T) {
	want := runtime.GOMAXPROCS(0)
	if bubble.RaceEnabled {
		want = 1
	}
	bubble.Test(t, func(t *testing.T) {
		if n := runtime.GOMAXPROCS(0); n != want {
			t.Errorf("GOMAXPROCS = %d, want %d", n, want)
		}
	})
}

func TestBubble_RestoresGOMAXPROCS(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	t.Run("bubbles", func(t *testing.T) {
		for _, d := range []time.Duration{time.Second, time.Minute, time.Hour} {
			t.Run(d.String(), func(t *testing.T) {
				t.Parallel()
				bubble.Test(t, func(t *testing.T) {
					started := time.Now()
					time.Sleep(d)
					if took := time.Since(started); took != d {
						t.Errorf("%v of virtual time took %v", d, took)
					}
				})
			})
		}
	})
	if after := runtime.GOMAXPROCS(0); after != before {
		t.Errorf("GOMAXPROCS after the bubbles = %d, want %d", after, before)
	}
}
