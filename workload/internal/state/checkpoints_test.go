package state

import (
	"testing"
	"time"
)

func TestPeriod(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct{ latency, saving, want time.Duration }{
		{latency: ms, want: 899 * ms},
		{latency: 300 * ms, saving: 100 * ms, want: 600 * ms},
		{latency: 5 * time.Second, saving: 100 * ms, want: 500 * ms},
		{latency: 900 * ms, saving: 800 * ms, want: 1600 * ms},
	} {
		if got := period(time.Second, test.latency, test.saving); got != test.want {
			t.Errorf("period(1s, %v, %v) = %v, want %v", test.latency, test.saving, got, test.want)
		}
	}
}

func TestShard_AnOlderCheckpointNeverReplacesANewerState(t *testing.T) {
	sh := &shard[*int]{mu: newLock()}
	offer := func(epoch, changes uint64) {
		sh.accept(&checkpoint{summary: summary{version: version{epoch, changes}}}, func() bool { return true })
	}
	offer(7, 100)
	offer(7, 99)
	offer(6, 1000)
	if want := (version{7, 100}); sh.version != want {
		t.Errorf("the version is %v, want %v", sh.version, want)
	}
	sh.setValue(new(int), summary{version: version{epoch: 8}}, true)
	if offer(7, 101); !sh.isOpen {
		t.Error("a checkpoint of the previous primary has replaced the value")
	}
	if offer(9, 0); sh.isOpen || sh.hasValue {
		t.Error("the value has outlasted a checkpoint of the next primary")
	}
}
