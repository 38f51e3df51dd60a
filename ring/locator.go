package ring

import (
	"fmt"
	"math"
	"math/bits"

	"github.com/cespare/xxhash/v2"
)

// Format is the fmt format that turns a partition's index into its ID.
const Format = "partition-%d"

// Locator maps keys to partitions: hash(key) mod the partition count. It is a
// small immutable value and may be copied. The zero value is not usable; create one
// with [NewLocator].
type Locator struct {
	modulo uint64
	// inverse is floor((1<<64 - 1) / modulo). One multiplication by it replaces
	// the division, which is slower than the hash on many CPUs.
	inverse uint64
	hash    Hash
}

// NewLocator returns a Locator for the given number of partitions. It returns an
// error for an unknown hash or a count outside [1, 1<<31 - 1].
func NewLocator(hash Hash, partitions int) (Locator, error) {
	if int(hash) >= len(hashes) {
		return Locator{}, fmt.Errorf("ring: Hash %v is unknown: use XXHash64, FNV1a or MD5", hash)
	}
	if partitions < 1 || partitions > math.MaxInt32 {
		return Locator{}, fmt.Errorf("ring: PartitionCount %d is out of range: use 1 to %d", partitions, math.MaxInt32)
	}
	m := uint64(partitions)
	return Locator{modulo: m, inverse: math.MaxUint64 / m, hash: hash}, nil
}

// Locate returns the index of the key's partition, in [0, partitions). It does not
// allocate, except for MD5 of keys over 256 bytes.
func (l *Locator) Locate(key string) int {
	if l.hash == XXHash64 { // Avoid the call to Sum for the default hash.
		return l.reduce(xxhash.Sum64String(key))
	}
	return l.reduce(l.hash.Sum(key))
}

// reduce returns sum mod the partition count without dividing.
func (l *Locator) reduce(sum uint64) int {
	if mask := l.modulo - 1; l.modulo&mask == 0 { // The count is a power of two.
		return int(sum & mask) //#nosec G115 -- less than the partition count, which fits an int
	}
	// Barrett reduction. The estimated quotient is exact or one too small, because
	// inverse >= (1<<64)/modulo - 1 implies sum*inverse/(1<<64) > sum/modulo - 1.
	// One subtraction corrects the remainder.
	quotient, _ := bits.Mul64(sum, l.inverse)
	remainder := sum - quotient*l.modulo
	if remainder >= l.modulo {
		remainder -= l.modulo
	}
	return int(remainder) //#nosec G115 -- less than the partition count, which fits an int
}

// Partitions returns the number of partitions.
func (l *Locator) Partitions() int { return int(l.modulo) } //#nosec G115 -- NewLocator checks the range

// Hash returns the hash in use.
func (l *Locator) Hash() Hash { return l.hash }
