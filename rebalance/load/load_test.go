package load

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func newMeter(partitions int) *Meter {
	m := new(Meter)
	m.Resize(partitions)
	return m
}

func TestMeter_CountsEachPeriodOnce(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := newMeter(4)
		m.Count(1, "a")
		m.Add(1, "", 2.5)
		m.Add(2, "", math.Inf(1))
		m.Add(3, "", 1e-9)
		for _, cost := range []float64{0, -1, math.NaN()} {
			m.Add(0, "a", cost)
		}
		m.Count(-1, "a")
		m.Count(4, "a")
		m.Resize(4)
		time.Sleep(time.Second)
		want := map[int]float64{1: 3.5, 2: MaxCost, 3: 0.001}
		if got := m.Take(); !maps.Equal(got.Costs, want) || got.Period != time.Second || got.PartitionCount != 4 {
			t.Errorf("got %+v, want the costs %v in one second", got, want)
		}
		if got := m.Take(); len(got.Costs)+len(got.Keys) > 0 || got.Period != 0 {
			t.Errorf("the second sample is %+v, want an empty one", got)
		}
	})
}

func TestMeter_LosesNothingToConcurrentSamples(t *testing.T) {
	t.Parallel()
	const callers, calls = 4, 10_000
	m, total := newMeter(1), 0.0
	var counting sync.WaitGroup
	for range callers {
		counting.Go(func() {
			for range calls {
				m.Count(0, "key")
			}
		})
	}
	for range 100 {
		total += m.Take().Costs[0]
	}
	counting.Wait()
	if total += m.Take().Costs[0]; total != callers*calls {
		t.Errorf("got %v requests, want %d", total, callers*calls)
	}
}

// The sampling error of 200,000 requests is 1.3 %, so the bounds are more than seven standard deviations away.
func TestMeter_FindsTheHotKey(t *testing.T) {
	t.Parallel()
	m, hot := newMeter(8), strings.Repeat("h", 2*MaxKeyBytes)
	for i := range 200_000 {
		m.Count(5, hot)
		m.Add(i%8, fmt.Sprint("cold-", i), 2)
	}
	keys := m.Take().Keys
	if got := keys[0]; string(got.Key) != hot[:MaxKeyBytes] || got.Partition != 5 || math.Abs(got.Load/200e3-1) > 0.15 {
		t.Errorf("got %s in partition %d with %v requests, want the hot key with 200,000",
			got.Key, got.Partition, got.Load)
	}
	if len(keys) != reportedKeys || keys[1].Load > 1000 {
		t.Errorf("got %d keys, and %v requests for the second", len(keys), keys[1].Load)
	}
}

//nolint:paralleltest // AllocsPerRun counts the allocations of the whole process
func TestMeter_DoesNotAllocate(t *testing.T) {
	m, i := newMeter(64), 0
	if allocs := testing.AllocsPerRun(1000, func() { i++; m.Add(i%64, "key", keySampleCost) }); allocs != 0 {
		t.Errorf("got %v allocations, want none", allocs)
	}
}

func BenchmarkMeter_Count(b *testing.B) {
	m, keys := newMeter(64), make([]string, 1024)
	for i := range keys {
		keys[i] = fmt.Sprint("tenant-", i)
	}
	for i := 0; b.Loop(); i++ {
		m.Count(i%64, keys[i%1024])
	}
}

// cluster returns a topology of the nodes a and b, with a partition for each of the given primaries.
func cluster(primaries ...string) *topology.Topology {
	t := &topology.Topology{
		Nodes: []*topology.Node{{ID: "a", State: topology.NodeActive}, {ID: "b", State: topology.NodeActive}},
	}
	for _, primary := range primaries {
		t.Partitions = append(t.Partitions, &topology.Partition{Primary: primary})
	}
	return t
}

// sampleOf returns a sample with the given rate for each partition.
func sampleOf(rates ...float64) Sample {
	sample := Sample{Period: SampleInterval, PartitionCount: len(rates), Costs: make(map[int]float64)}
	for i, rate := range rates {
		sample.Costs[i] = rate * SampleInterval.Seconds()
	}
	return sample
}

// after returns e after d with the same samples from a and b in each round.
func after(e *Estimate, d time.Duration, a, b Sample) *Estimate {
	for range d / SampleInterval {
		e = e.Next(cluster("a", "b"), map[string]Sample{"a": a, "b": b}, SampleInterval)
	}
	return e
}

func TestEstimate_Next(t *testing.T) {
	t.Parallel()
	young := after(new(Estimate), SampleInterval, sampleOf(100, 0), sampleOf(0, 20))
	second := after(young, SampleInterval, sampleOf(0, 0), sampleOf(0, 40))
	old := after(young, time.Hour, sampleOf(100, 0), sampleOf(0, 20))
	outOfRange := sampleOf(0, 20)
	outOfRange.Costs[-1], outOfRange.Costs[2], outOfRange.Keys = 5, 5, []Key{{Partition: 2, Load: 1}}
	for name, test := range map[string]struct {
		got  *Estimate
		want []float64
	}{
		"the first round counts fully": {young, []float64{100, 20}},
		"a young estimate is a mean":   {second, []float64{50, 30}},
		"an old one has a half-life":   {after(old, halfLife, sampleOf(0, 0), sampleOf(0, 20)), []float64{50, 20}},
		"a role that has moved":        {after(old, time.Hour, sampleOf(100, 15), sampleOf(0, 5)), []float64{100, 20}},
		"a silent primary":             {after(old, time.Hour, Sample{}, sampleOf(0, 20)), []float64{100, 20}},
		"a sample from before a split": {after(old, time.Hour, sampleOf(7), sampleOf(0, 20)), []float64{100, 20}},
		"partitions that do not exist": {after(old, time.Hour, sampleOf(100, 0), outOfRange), []float64{100, 20}},
		"a split":                      {old.Resized(4), []float64{50, 10, 50, 10}},
	} {
		if !slices.EqualFunc(test.got.Rates, test.want, func(a, b float64) bool { return math.Abs(a-b) < 1e-6 }) {
			t.Errorf("%s: got %v, want %v", name, test.got.Rates, test.want)
		}
	}
	if len(old.Recent) != RecentRounds || len(young.Recent) != 1 {
		t.Errorf("got %d and %d recent rounds, want %d and 1", len(old.Recent), len(young.Recent), RecentRounds)
	}
}

func TestEstimate_IdleFor(t *testing.T) {
	t.Parallel()
	idle := after(new(Estimate), time.Minute, sampleOf(25, 0), sampleOf(0, 24))
	busy := after(idle, SampleInterval, sampleOf(25, 0), sampleOf(0, 26))
	if idle.IdleFor != time.Minute || busy.IdleFor != 0 {
		t.Errorf("got %v and %v, want a minute and 0", idle.IdleFor, busy.IdleFor)
	}
}

func TestWork_Busy(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		rate             float64
		latency, overrun time.Duration
		want             bool
	}{
		"a light load":               {5, 150 * time.Millisecond, 0, false},
		"one slow request at a time": {0.5, 2 * time.Second, 0, false},
		"long polls":                 {9, 30 * time.Second, 0, false},
		"streams that clean up":      {5, time.Hour, 50 * time.Millisecond, false},
		"a short queue":              {2, time.Second, 0, true},
		"a queue up to the timeout":  {2, 5 * time.Second, 0, true},
		"a queue beyond the timeout": {2, time.Minute, 30 * time.Second, true},
	} {
		m := newMeter(1)
		m.Observe(test.latency, test.overrun)
		sample := m.Take()
		if got := Work(test.rate, sample.Latency, sample.Active) >= Busy; got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestMeter_Latency(t *testing.T) {
	t.Parallel()
	m := newMeter(1)
	for name, test := range map[string]struct {
		requests []time.Duration
		want     time.Duration
	}{
		"no request":       {nil, 0},
		"a mean":           {[]time.Duration{time.Second, 3 * time.Second}, 2 * time.Second},
		"a stream":         {[]time.Duration{time.Millisecond, time.Hour}, time.Millisecond},
		"a very slow node": {[]time.Duration{time.Millisecond, time.Minute, time.Minute}, time.Minute},
	} {
		for _, latency := range test.requests {
			m.Observe(latency, 0)
		}
		if got := m.Take().Latency; got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
