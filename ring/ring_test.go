package ring_test

import (
	"crypto/md5"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"math"
	"math/big"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/ring"
)

var hashes = []ring.Hash{ring.XXHash64, ring.FNV1a, ring.MD5}

type vector struct {
	Key        string         `json:"key"`
	Algorithm  string         `json:"algorithm"`
	Hash       string         `json:"hash"`
	Partitions map[string]int `json:"partitions"`
}

// An independent program in another language computed the vectors. All clients rely
// on them, so add new vectors but never change existing ones.
func TestLocate_MatchesPublishedVectors(t *testing.T) {
	t.Parallel()
	raw, err := os.ReadFile("testdata/vectors.json")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Vectors []vector `json:"vectors"`
	}
	if err := json.Unmarshal(raw, &file); err != nil {
		t.Fatal(err)
	}
	if len(file.Vectors) < 60 {
		t.Fatalf("got %d vectors, want at least 60", len(file.Vectors))
	}
	for _, v := range file.Vectors {
		hash, err := ring.ParseHash(v.Algorithm)
		if err != nil {
			t.Fatal(err)
		}
		if got := strconv.FormatUint(hash.Sum(v.Key), 10); got != v.Hash {
			t.Errorf("%s(%q) = %s, want %s", hash, v.Key, got, v.Hash)
		}
		for modulo, want := range v.Partitions {
			partitions, err := strconv.Atoi(modulo)
			if err != nil {
				t.Fatal(err)
			}
			l, err := ring.NewLocator(hash, partitions)
			if err != nil {
				t.Fatal(err)
			}
			if got := l.Locate(v.Key); got != want {
				t.Errorf("%s(%q) mod %d = %d, want %d", hash, v.Key, partitions, got, want)
			}
		}
	}
}

// referenceSum computes the hash with the reference implementations.
func referenceSum(h ring.Hash, key string) uint64 {
	switch h {
	case ring.FNV1a:
		f := fnv.New32a()
		f.Write([]byte(key))
		return uint64(f.Sum32())
	case ring.MD5:
		sum := md5.Sum([]byte(key))
		return uint64(binary.BigEndian.Uint32(sum[:4]))
	}
	return xxhash.Sum64([]byte(key))
}

func TestLocate_IsHashModuloPartitions(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		hash := rapid.SampledFrom(hashes).Draw(t, "hash")
		key := rapid.String().Draw(t, "key")
		partitions := rapid.IntRange(1, math.MaxInt32).Draw(t, "partitions")
		l, err := ring.NewLocator(hash, partitions)
		if err != nil {
			t.Fatal(err)
		}
		sum := referenceSum(hash, key)
		if got := hash.Sum(key); got != sum {
			t.Fatalf("Sum = %d, want %d", got, sum)
		}
		if got, want := l.Locate(key), int(sum%uint64(partitions)); got != want {
			t.Fatalf("Locate = %d, want %d", got, want)
		}
	})
}

// The reduction by multiplication must also agree with % at the boundaries, where the
// estimated quotient is one too small.
func TestReduce_AgreesWithModulo(t *testing.T) {
	t.Parallel()
	moduli := []int{1, 2, 3, 5, 7, 16, 64, 271, 4096, 65535, 65536, 65537, 1 << 20, math.MaxInt32 - 1, math.MaxInt32}
	for _, partitions := range moduli {
		l, err := ring.NewLocator(ring.XXHash64, partitions)
		if err != nil {
			t.Fatal(err)
		}
		modulus := uint64(partitions)
		lastMultiple := math.MaxUint64 / modulus * modulus
		for _, sum := range []uint64{
			0, 1, modulus - 1, modulus, modulus + 1, 2*modulus - 1,
			lastMultiple - 1, lastMultiple, lastMultiple + modulus/2,
			math.MaxUint64 - 1, math.MaxUint64,
			1 << 63, 1<<63 - 1,
		} {
			if got, want := ring.Reduce(&l, sum), int(sum%modulus); got != want {
				t.Errorf("%d mod %d = %d, want %d", sum, partitions, got, want)
			}
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		partitions := rapid.IntRange(1, math.MaxInt32).Draw(t, "modulo")
		sum := rapid.Uint64().Draw(t, "sum")
		l, err := ring.NewLocator(ring.XXHash64, partitions)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := ring.Reduce(&l, sum), int(sum%uint64(partitions)); got != want {
			t.Fatalf("%d mod %d = %d, want %d", sum, partitions, got, want)
		}
	})
}

func TestLocate_SpreadsKeysEvenly(t *testing.T) {
	t.Parallel()
	const keys, partitions = 64_000, 64
	for _, hash := range hashes {
		l, err := ring.NewLocator(hash, partitions)
		if err != nil {
			t.Fatal(err)
		}
		var count [partitions]int
		for k := range keys {
			count[l.Locate("user:"+strconv.Itoa(k))]++
		}
		for p, n := range count {
			if n < 800 || n > 1200 { // within 20% of the mean of 1,000
				t.Errorf("%s: partition %d holds %d of %d keys, want about %d", hash, p, n, keys, keys/partitions)
			}
		}
	}
}

func TestParseHash(t *testing.T) {
	t.Parallel()
	for _, h := range hashes {
		if got, err := ring.ParseHash(h.String()); err != nil || got != h {
			t.Errorf("ParseHash(%q) = %v, %v; want %v, nil", h, got, err, h)
		}
	}
	if got, err := ring.ParseHash(""); err != nil || got != ring.XXHash64 {
		t.Errorf(`ParseHash("") = %v, %v; want xxhash64, nil`, got, err)
	}
	_, err := ring.ParseHash("sha1")
	if want := `ring: Hash "sha1" is unknown: use one of xxhash64, fnv1a, md5`; err == nil || err.Error() != want {
		t.Errorf("error %v, want %s", err, want)
	}
	if got := ring.Hash(9).String(); got != "Hash(9)" {
		t.Errorf("Hash(9).String() = %q, want Hash(9)", got)
	}
	if got := ring.Hash(9).Encoding(); got != "" {
		t.Errorf("Hash(9).Encoding() = %q, want an empty string", got)
	}
}

func TestNewLocator_RejectsInvalidInput(t *testing.T) {
	t.Parallel()
	tooMany := math.MaxInt32
	tooMany++ // On a 32-bit platform this wraps to a negative count.
	for _, c := range []struct {
		hash       ring.Hash
		partitions int
		want       string
	}{
		{ring.XXHash64, 0, "PartitionCount 0"},
		{ring.MD5, -1, "PartitionCount -1"},
		{ring.FNV1a, tooMany, fmt.Sprint("PartitionCount ", tooMany)},
		{ring.Hash(3), 16, "Hash(3)"},
	} {
		if _, err := ring.NewLocator(c.hash, c.partitions); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("NewLocator(%v, %d): error %v, want one that contains %s", c.hash, c.partitions, err, c.want)
		}
	}
}

func TestLocator_DescribesItsHash(t *testing.T) {
	t.Parallel()
	for hash, want := range map[ring.Hash]string{
		ring.XXHash64: "xxhash64 uint64",
		ring.FNV1a:    "fnv1a uint32",
		ring.MD5:      "md5 big_endian_uint32",
	} {
		l, err := ring.NewLocator(hash, 16)
		if err != nil {
			t.Fatal(err)
		}
		if got := hash.String() + " " + hash.Encoding(); got != want {
			t.Errorf("got %s\nwant %s", got, want)
		}
		if l.Hash() != hash || l.Partitions() != 16 {
			t.Errorf("Hash, Partitions = %v, %d; want %v, 16", l.Hash(), l.Partitions(), hash)
		}
	}
}

func TestLocate_DoesNotAllocate(t *testing.T) {
	for _, hash := range hashes {
		l, err := ring.NewLocator(hash, 271)
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{"", "user:42", strings.Repeat("k", 256)} {
			if n := testing.AllocsPerRun(100, func() { sink = l.Locate(key) }); n != 0 {
				t.Errorf("%s: %v allocations for a key of %d bytes, want 0", hash, n, len(key))
			}
		}
	}
}

func FuzzLocate(f *testing.F) {
	f.Add("user:42", uint8(0), 16)
	f.Add("", uint8(1), 1)
	f.Add("ключ", uint8(2), math.MaxInt32)
	f.Add("k", uint8(7), -4)
	f.Fuzz(func(t *testing.T, key string, hash uint8, partitions int) {
		l, err := ring.NewLocator(ring.Hash(hash), partitions)
		if err != nil {
			return
		}
		sum := new(big.Int).SetUint64(referenceSum(ring.Hash(hash), key))
		want := sum.Mod(sum, big.NewInt(int64(partitions))).Int64()
		if got := l.Locate(key); int64(got) != want {
			t.Fatalf("Locate(%q) mod %d = %d, want %d", key, partitions, got, want)
		}
	})
}

// sink keeps the compiler from optimizing away the calls under test.
var sink int

func BenchmarkLocate(b *testing.B) {
	const key = "user:0123456789a"
	b.Run("bare-xxhash", func(b *testing.B) {
		var sum uint64
		for b.Loop() {
			sum += xxhash.Sum64String(key)
		}
		sink = int(sum)
	})
	for _, hash := range hashes {
		for _, partitions := range []int{16, 271, 4096} {
			l, err := ring.NewLocator(hash, partitions)
			if err != nil {
				b.Fatal(err)
			}
			b.Run(hash.String()+"/"+strconv.Itoa(partitions), func(b *testing.B) {
				b.ReportAllocs()
				sum := 0
				for b.Loop() {
					sum += l.Locate(key)
				}
				sink = sum
			})
		}
	}
}
