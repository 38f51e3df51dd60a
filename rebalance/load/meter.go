package load

import (
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/puzpuzpuz/xsync/v4"
)

const (
	// MaxCost is the highest cost that one call of [Meter.Add] counts.
	MaxCost = 1e9
	// unitsPerRequest is the resolution of the counters, which are integers so that one atomic addition updates them.
	// A counter holds 9e15 requests, and every sample resets it.
	unitsPerRequest = 1000
	// keySampleCost is the mean cost between two keys that a meter looks at. All other requests skip its lock.
	keySampleCost = 32
	// longRequest separates streams and long polls, which wait for 10 s or more, from requests that time out at 5 s.
	longRequest = 8 * time.Second
)

// Counter is an exact sum that many cores can add to in parallel. Like Java's LongAdder, it is one integer until two
// additions collide, and then takes a cache line for each core. The zero value is 0. It is safe for concurrent use.
type Counter struct {
	base    atomic.Int64
	striped atomic.Pointer[xsync.Counter]
}

// Add adds n, which may be negative. Adding 0, as for the microseconds of a cached read, writes nothing.
func (c *Counter) Add(n int64) {
	if striped := c.striped.Load(); n != 0 && striped != nil {
		striped.Add(n)
	} else if before := c.base.Load(); n != 0 && c.base.Add(n) != before+n {
		c.striped.CompareAndSwap(nil, xsync.NewCounter())
	}
}

// Load returns the sum. It includes every call of Add that has returned.
func (c *Counter) Load() int64 {
	if striped := c.striped.Load(); striped != nil {
		return c.base.Load() + striped.Value()
	}
	return c.base.Load()
}

// Meter counts the load on one node, by partition. The zero value counts nothing until [Meter.Resize] is called.
// Its methods are safe for concurrent use. A Meter must not be copied.
type Meter struct {
	counters atomic.Pointer[[]Counter] // by partition, in units
	// short and long sum up the requests that have ended before longRequest, and the others.
	short, long struct{ requests, microseconds atomic.Int64 }
	overrun     atomic.Int64 // of the long requests, in microseconds

	mu    sync.Mutex
	since time.Time // the start of the current period
	keys  topKeys
}

// Sample is the load that one node has counted during one period. Nodes exchange it as JSON.
type Sample struct {
	// Period is the time since the previous sample.
	Period time.Duration `json:"period"`
	// PartitionCount is the number of partitions that the node knows.
	PartitionCount int `json:"partition_count"`
	// Costs has the load of the period by partition index, in requests. It omits partitions without any.
	Costs map[int]float64 `json:"costs,omitempty"`
	// Keys has the keys with the most load, the busiest first. Their Load is in requests.
	Keys []Key `json:"keys,omitempty"`
	// Latency is the mean duration of the requests that have ended in the period, or 0. It leaves out streams and long
	// polls. If most requests are that long, it is their mean instead, because the node may be very slow.
	Latency time.Duration `json:"latency,omitempty"`
	// Active is the mean duration of all those requests, where a long one counts only with its overrun.
	Active time.Duration `json:"active,omitempty"`
}

// Resize sets the number of partitions. If that changes, as in a split, the meter starts a new period.
func (m *Meter) Resize(partitions int) {
	if counters := m.counters.Load(); counters != nil && len(*counters) == partitions {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	counters := make([]Counter, partitions)
	m.counters.Store(&counters)
	m.since, m.keys = time.Now(), topKeys{}
}

// Count counts one request. It is [Meter.Add] with a cost of 1.
func (m *Meter) Count(partition int, key string) { m.add(partition, key, unitsPerRequest) }

// Add adds a cost, in requests, to a partition and to one of its keys. The key is "" for work on many keys.
// It ignores a partition that does not exist, and a cost that is not a positive number. It rounds the cost up to a
// thousandth, and limits it to MaxCost. Add does not retain key, and rarely takes a lock.
func (m *Meter) Add(partition int, key string, cost float64) {
	if cost > 0 {
		m.add(partition, key, int64(math.Ceil(min(cost, MaxCost)*unitsPerRequest)))
	}
}

func (m *Meter) add(partition int, key string, units int64) {
	counters := m.counters.Load()
	if counters == nil || partition < 0 || partition >= len(*counters) {
		return
	}
	(*counters)[partition].Add(units)

	// A key is chosen with a probability in proportion to its cost, and then stands for those that were not.
	const interval = keySampleCost * unitsPerRequest
	if key != "" && rand.Int64N(interval) < units { //#nosec G404 -- sampling needs no cryptographic randomness
		m.mu.Lock()
		defer m.mu.Unlock()
		m.keys.add(partition, key, float64(max(units, interval))/unitsPerRequest)
	}
}

// Observe records how long this node has taken to serve a request as a primary. overrun is the part of that time
// after the caller gave up. It tells a queue from a long poll, which ends with its caller.
func (m *Meter) Observe(latency, overrun time.Duration) {
	sum := &m.short
	if latency >= longRequest {
		sum = &m.long
		m.overrun.Add(overrun.Microseconds())
	}
	sum.requests.Add(1)
	sum.microseconds.Add(latency.Microseconds())
}

// Take returns the load since the previous call, and starts a new period. The caller owns the result.
func (m *Meter) Take() Sample {
	m.mu.Lock()
	defer m.mu.Unlock()
	counters := m.counters.Load()
	if counters == nil {
		return Sample{}
	}
	now := time.Now()
	sample := Sample{
		Period: now.Sub(m.since), PartitionCount: len(*counters), Costs: make(map[int]float64), Keys: m.keys.take(),
	}
	m.since = now
	requests, microseconds := m.short.requests.Swap(0), m.short.microseconds.Swap(0)
	long, total := m.long.requests.Swap(0), m.long.microseconds.Swap(0)
	sample.Active = time.Duration((microseconds+m.overrun.Swap(0))/max(requests+long, 1)) * time.Microsecond
	if long > requests {
		requests, microseconds = long, total
	}
	sample.Latency = time.Duration(microseconds/max(requests, 1)) * time.Microsecond
	for partition := range *counters {
		if units := (*counters)[partition].Load(); units > 0 {
			(*counters)[partition].Add(-units)
			sample.Costs[partition] = float64(units) / unitsPerRequest
		}
	}
	return sample
}
