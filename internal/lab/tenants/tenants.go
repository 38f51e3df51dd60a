// Package tenants generates the skewed load of a service with many tenants, for tests and benchmarks of balancing.
//
// There are 10,000 tenants, whose shares follow Zipf's law with exponent 1: the largest has about a tenth of all
// requests, the second a twentieth, and so on. Each tenant has 20 % noise in every minute. In a shifting load, its
// level also wanders by 50 % with a time constant of two hours, and every hour one of the 20 largest tenants changes
// places with a random one.
package tenants

import (
	"fmt"
	"math"
	"math/rand/v2"
)

// Count is the number of tenants.
const Count = 10_000

// The standard deviations are those of the logarithm of a tenant's load.
const (
	noiseDeviation = 0.2
	driftDeviation = 0.5
	driftMinutes   = 120
	swapMinutes    = 60
	largeTenants   = 20
)

// Kind says whether a load changes beyond its noise.
type Kind int

// The kinds of load.
const (
	Steady Kind = iota
	Shifting
)

// Load produces the load of one minute after another. It is deterministic, and not safe for concurrent use.
type Load struct {
	kind   Kind
	seed   uint64
	random *rand.Rand
	minute int
	// tenantAt and drift are indexed by rank, the largest tenant first.
	tenantAt []int
	drift    []float64
}

// New returns a load. The seed selects the noise and the names of the tenants, and so their partitions.
func New(kind Kind, seed uint64) *Load {
	l := &Load{
		kind: kind, seed: seed, random: rand.New(rand.NewPCG(seed, 1)), //#nosec G404 -- a repeatable simulation
		tenantAt: make([]int, Count), drift: make([]float64, Count),
	}
	for rank := range l.tenantAt {
		l.tenantAt[rank] = rank
	}
	return l
}

// Key returns the key of a tenant, whose index is below Count.
func (l *Load) Key(tenant int) string { return fmt.Sprintf("%dtenant-%d", l.seed, tenant) }

// NextMinute returns the load of each tenant in the next minute. The unit is the mean load of the largest tenant, and
// the sum is about 10. The caller owns the result.
func (l *Load) NextMinute() []float64 {
	l.minute++
	if l.kind == Shifting && l.minute%swapMinutes == 0 {
		large, other := l.random.IntN(largeTenants), l.random.IntN(Count)
		l.tenantAt[large], l.tenantAt[other] = l.tenantAt[other], l.tenantAt[large]
	}
	loads := make([]float64, Count)
	for rank, tenant := range l.tenantAt {
		if l.kind == Shifting { // an Ornstein-Uhlenbeck process
			shock := driftDeviation * math.Sqrt(2.0/driftMinutes) * l.random.NormFloat64()
			l.drift[rank] += shock - l.drift[rank]/driftMinutes
		}
		loads[tenant] = math.Exp(l.drift[rank]+noiseDeviation*l.random.NormFloat64()) / float64(rank+1)
	}
	return loads
}
