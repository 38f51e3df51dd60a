package codec

import (
	"fmt"
	"math/big"
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

type goldenValue struct {
	Text     string `json:"text"`
	Number   int64
	Fraction float64
	Flag     bool
	Bytes    []byte
	List     []uint16
	Map      map[string]int
	Missing  *int
	Time     time.Time
	Duration time.Duration
	Addr     netip.Addr
	Big      *big.Int
}

// describeEncoding returns the schema and the stored form of a value, and checks that the value comes back.
func describeEncoding[V any](t *testing.T, c Codec, value V) string {
	t.Helper()
	typed := mustFor[V](t, c)
	stored := encode(t, c, value)
	decoded := decode[V](t, c, stored)
	if path, differs := typed.difference(&value, &decoded); differs {
		t.Errorf("%T%s has changed", value, path)
	}
	return fmt.Sprintf("%s\n%x\n", typed.Schema(), stored)
}

// The golden file also detects a change in a new version of the CBOR or the protobuf library.
func TestEncode_MatchesTheGoldenFile(t *testing.T) {
	value := goldenValue{
		Text: "é", Number: -1 << 40, Fraction: 0.5, Flag: true, Bytes: []byte{0, 255}, List: []uint16{1, 300},
		Map: map[string]int{"a": 1}, Time: time.Date(2020, 1, 2, 3, 4, 5, 6, time.UTC), Duration: time.Second,
		Addr: netip.MustParseAddr("10.0.0.1"), Big: new(big.Int).Lsh(big.NewInt(1), 70),
	}
	got := describeEncoding(t, nil, "text") +
		describeEncoding(t, nil, []byte{0, 255}) +
		describeEncoding(t, nil, 300) +
		describeEncoding(t, nil, value) +
		describeEncoding(t, JSON, value) +
		describeEncoding(t, nil, durationpb.New(time.Second))
	golden.Format(t, "testdata/v1-values.golden", []byte(got))
}

func TestCompatible_ComparesTagsThatChangeTheEncoding(t *testing.T) {
	type booking struct {
		_             struct{} `cbor:",toarray"`
		Debit, Credit int
	}
	type swapped struct {
		_             struct{} `cbor:",toarray"`
		Credit, Debit int
	}
	type plain struct {
		ID int `cbor:"1" json:"id"`
	}
	type tagged struct {
		ID int `cbor:"1,keyasint" json:"id,string"`
	}
	wantError(t, mustFor[swapped](t, CBOR).Compatible(mustFor[booking](t, CBOR).Schema()), ErrTypeMismatch)
	for _, c := range []Codec{CBOR, JSON} {
		wantError(t, mustFor[tagged](t, c).Compatible(mustFor[plain](t, c).Schema()), ErrTypeMismatch)
	}
}
