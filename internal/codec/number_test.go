package codec

import (
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Each list has numbers that are separated by "|".
const (
	printedDoubles = `19.989999999999998|0.10000000000000001|9.9999999999999992e+22|` + // %.17g, and Redis
		`1.998999999999999844e+01|1.152921504606846976e+18|` + // %.18e, and numpy
		`19.990000|123456789012.345673|99999999999999991611392.000000|` + // %f
		`1.0E10|1.9999999999999998E23|4.9E-324|` + // Java
		`1e+15|9.999999999999999e+22|` + // PostgreSQL
		`0.1000000000000000055511151231257827021181583404541015625|` + // exact
		`19.98999999999999800|-0.0|-19.989999999999998|4.9406564584124654e-324|` +
		`1.00000762939453125|1.0000076293945312|1.0000076293945313` // C rounds a tie to even, and JavaScript up.
	lostInDoubles = `9007199254740993|9007199254740993.0|9.007199254740993e15|1234567890123456789|` +
		`1234567890123456789.0|1234567890123456770.0|` +
		`1234567890123456768|18014398509481992|` + // They fit, but a client would read other digits.
		`99999999999999.99|0.1234567890123456789|1.00000000000000001|19.989999999999999|3e-324|1e-400|1e400`
	printedSingles = `0.100000001|19.9899998|3.40282347e+38|1.40129846e-45|` + // %.9g
		`0.10000000149011612|5.684341886080802e-14|123456792.0|` + // widened, in Python
		`1234.567749|1.4E-45|0.100000001490116119384765625|-0.0|` +
		`19.989999999999998` // It is the double 19.99, which a float32 shows with the same digits.
	lostInSingles = `16777217|16777217.0|1.6777217e7|123456792|0.123456789|0.100000002|1234567.89|1e-60|1e39`
)

// inEach puts each number of a list into a document.
func inEach(document, numbers string) string {
	var bodies []string
	for number := range strings.SplitSeq(numbers, "|") {
		bodies = append(bodies, fmt.Sprintf(document, number))
	}
	return strings.Join(bodies, "|")
}

func checkFloats[F any](t *testing.T, c Codec, printed, lost string) {
	t.Helper()
	type nested struct {
		Rows []map[string]*F `json:"rows"`
	}
	const document = `{"rows":[{"a":%s}]}`
	checkBodies[F](t, c, printed, lost)
	checkBodies[nested](t, c, inEach(document, printed), inEach(document, lost))
	checkBodies[wrapped[F]](t, c, printed, lost)
}

func TestFromJSON_TakesFloatsAsOtherProgramsPrintThem(t *testing.T) {
	type quoted struct {
		N float64 `json:"n,string"`
	}
	for _, c := range []Codec{nil, CBOR, JSON, customCodec{}} {
		checkFloats[float64](t, c, printedDoubles, lostInDoubles)
		checkFloats[any](t, c, printedDoubles, lostInDoubles)
		checkFloats[float32](t, c, printedSingles, lostInSingles)
		checkBodies[quoted](t, c, inEach(`{"n":"%s"}`, printedDoubles), inEach(`{"n":"%s"}`, lostInDoubles))
	}
	checkBodies[*wrapperspb.DoubleValue](t, nil, printedDoubles, lostInDoubles)
	checkBodies[*wrapperspb.FloatValue](t, nil, printedSingles, lostInSingles)
	checkBodies[*structpb.ListValue](t, nil, inEach(`[%s,"%[1]s",%[1]s]`, printedDoubles),
		inEach(`[%s,"%[1]s"]`, lostInDoubles))
}

func TestFromJSON_StoresEachPrintOfARandomFloat(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2)) //#nosec G404 -- the test must be repeatable
	doubles, singles := mustFor[float64](t, nil), mustFor[float32](t, nil)
	for range 1000 {
		price := float64(random.IntN(1e7)) / 100
		powerOfTwo := math.Ldexp(1, random.IntN(277)-149)
		anyDouble := math.Float64frombits(random.Uint64N(math.Float64bits(math.Inf(1))))
		anySingle := math.Float32frombits(random.Uint32N(math.Float32bits(math.MaxFloat32)))
		for _, f := range []float64{price, -powerOfTwo, anyDouble} {
			checkPrints(t, doubles, f, 17+random.IntN(30))
		}
		for _, f := range []float32{float32(price), float32(-powerOfTwo), anySingle} {
			checkPrints(t, singles, f, 9+random.IntN(30))
		}
	}
}

func checkPrints[F float32 | float64](t *testing.T, typed *Typed[F], f F, digits int) {
	t.Helper()
	for _, precision := range []int{digits - 1, -1, 800} {
		text := strconv.FormatFloat(float64(f), 'e', precision, 64)
		if got, err := typed.FromJSON([]byte(text), nil); err != nil || got != f {
			t.Fatalf("%s as %T: got %v, %v; want %v", text, f, got, err, f)
		}
	}
}

func TestFromJSON_NeverChangesARandomID(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4)) //#nosec G404 -- the test must be repeatable
	for range 2000 {
		id := new(big.Int).SetUint64(random.Uint64() >> random.IntN(42) << random.IntN(12))
		checkID[any](t, id)
		checkID[float32](t, id)
	}
}

// checkID checks that a client reads the digits that it has written, if the value is accepted.
func checkID[V any](t *testing.T, id *big.Int) {
	t.Helper()
	typed := mustFor[V](t, nil)
	v, err := typed.FromJSON([]byte(id.String()), nil)
	if shown := must(typed.ToJSON(v)); err == nil && string(shown) != id.String() {
		t.Fatalf("%v as %T reads back as %s", id, v, shown)
	}
}

// Exact arithmetic with any of these would take minutes, or all memory.
func TestFromJSON_DoesNotComputeWithHugeNumbers(t *testing.T) {
	zeros := strings.Repeat("0", 1<<18)
	typed := mustFor[float32](t, nil)
	for text, isStored := range map[string]bool{
		"0.100000001" + zeros: true, "0.1" + zeros + "1": false, "0." + zeros + "1": false,
		"1.5e-999999999": false, "1.5e-99999999999999999999": false, "1.5e999999999": false,
	} {
		if _, err := typed.FromJSON([]byte(text), nil); (err == nil) != isStored {
			t.Errorf("%.30s with %d bytes: got %.200v, want stored = %t", text, len(text), err, isStored)
		}
	}
}
