package protocol

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// optionalFields lists the fields of Request that only some operations encode. All others, including
// any new field, must survive for every operation.
var optionalFields = map[string][]Op{
	"Range":    {OpScan, OpChanges},
	"Filter":   {OpChanges},
	"After":    {OpWatchKey, OpGetStale, OpScan, OpChanges, OpReadLog},
	"Through":  {OpReadLog},
	"Logs":     {OpReadLogs},
	"Revision": {OpWatchKey},
	"NoWait":   {OpWatchKey, OpScan, OpChanges},
	"Write":    {OpWrite, OpMethod},
	"LockID":   {OpGetForUpdate},
	"Priority": {OpGetForUpdate},
	"Export":   {OpExport},
	"Method":   {OpMethod, OpQuery, OpWatchQuery},

	"ValueLimit": {OpGet, OpGetStale},
}

// source returns a number from 1 to limit.
type source func(limit uint64) uint64

// counter returns a source of different small numbers.
func counter() source {
	var n uint64
	return func(limit uint64) uint64 {
		n++
		return 1 + n%limit
	}
}

func randomSource(t *rapid.T) source {
	return func(limit uint64) uint64 { return rapid.Uint64Range(1, limit).Draw(t, "number") }
}

// fill sets every field in v. Only a bool may stay zero, and no list is empty.
func fill(v reflect.Value, next source) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i), next)
		}
	case reflect.Slice, reflect.Array:
		if v.Kind() == reflect.Slice {
			n := int(next(3))
			v.Set(reflect.MakeSlice(v.Type(), n, n))
		}
		for i := range v.Len() {
			fill(v.Index(i), next)
		}
	case reflect.String:
		v.SetString(fmt.Sprint("s", next(1000)))
	case reflect.Bool:
		v.SetBool(next(2) == 1)
	case reflect.Int:
		v.SetInt(int64(next(math.MaxInt32)))
	case reflect.Int64:
		v.SetInt(int64(next(math.MaxUint64))) // Durations may be negative.
	default:
		v.SetUint(next(math.MaxUint64 >> (64 - v.Type().Bits())))
	}
}

func newRequest(op Op, next source) *Request {
	r := &Request{}
	v := reflect.ValueOf(r).Elem()
	fill(v, next)
	r.Op = op
	r.Write.Log.Version = 0 // The receiver sets it.
	for i := range r.Write.Mutations {
		r.Write.Mutations[i].WallClock = false // The receiver sets these two.
		r.Write.Mutations[i].RestoredRevision = 0
	}
	for name, ops := range optionalFields {
		if !slices.Contains(ops, op) {
			v.FieldByName(name).SetZero()
		}
	}
	return r
}

func newResponse(next source) *Response {
	r := &Response{}
	fill(reflect.ValueOf(r).Elem(), next)
	r.Status %= statusCount
	for i := range r.Refusals {
		r.Refusals[i].Status = StatusDuplicate + r.Refusals[i].Status%(StatusFenced-StatusDuplicate+1)
	}
	return r
}

type message interface {
	AppendTo(b []byte) []byte
	Decode(b []byte) error
}

// checkRoundTrip decodes want into got, which may hold an earlier message.
func checkRoundTrip(t rapid.TB, want, got message) {
	t.Helper()
	if err := got.Decode(want.AppendTo(nil)); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v\nwant %+v", got, err, want)
	}
}

func TestRequest_EveryFieldSurvivesARoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		for op := OpGet; op <= OpReadLogs; op++ {
			checkRoundTrip(t, newRequest(op, randomSource(t)), newRequest(OpMethod, counter()))
		}
	})
}

func TestResponse_EveryFieldSurvivesARoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { checkRoundTrip(t, newResponse(randomSource(t)), newResponse(counter())) })
}

func TestLogPages_SurviveARoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := LogPages{
			{Partition: 7, Age: time.Second, Response: *newResponse(randomSource(t))},
			{Partition: 2, Response: *newResponse(counter())},
		}
		encoded := want.Encode()
		if got, err := DecodeLogPages(encoded); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, %v\nwant %+v", got, err, want)
		}
		if _, err := DecodeLogPages(encoded[:len(encoded)-1]); !errors.Is(err, wire.ErrMalformed) {
			t.Fatalf("got %v for a part of the pages, want ErrMalformed", err)
		}
	})
}

// samples returns a response, and a request for each operation.
func samples() []message {
	messages := []message{newResponse(counter())}
	for op := OpGet; op <= OpReadLogs; op++ {
		messages = append(messages, newRequest(op, counter()))
	}
	return messages
}

func TestEncoding_MatchesTheGoldenFile(t *testing.T) {
	var got, logs []byte
	for _, m := range samples() {
		if r, ok := m.(*Request); ok && r.Op == OpReadLogs {
			logs = fmt.Appendf(logs, "%+v\n%x\n\n", r.Logs, r.AppendTo(nil))
		} else { // The released file does not have that field.
			text := strings.Replace(fmt.Sprintf("%+v", m), fmt.Sprintf(" Logs:%+v", Logs{}), "", 1)
			got = fmt.Appendf(got, "%s\n%x\n\n", text, m.AppendTo(nil))
		}
		checkRoundTrip(t, m, reflect.New(reflect.TypeOf(m).Elem()).Interface().(message))
	}
	golden.Format(t, "testdata/v7.golden", got)
	pages := LogPages{{Partition: 3, Age: time.Second, Response: *newResponse(counter())}}
	golden.Format(t, "testdata/v7-logs.golden", fmt.Appendf(logs, "%+v\n%x\n", pages, pages.Encode()))
	golden.Constants(t, "testdata/v7-constants.golden", "protocol.go", "Op", "Status", "Always", "If")
	golden.Constants(t, "testdata/v7-log-changes.golden", "log.go", "Log")
}

func TestDecode_RejectsDamagedMessages(t *testing.T) {
	for _, m := range samples() {
		b := m.AppendTo(nil)
		for n := range b {
			if err := m.Decode(b[:n]); !errors.Is(err, wire.ErrMalformed) {
				t.Errorf("%x: got %v, want ErrMalformed", b[:n], err)
			}
		}
		if err := m.Decode(append(b, 0)); !errors.Is(err, wire.ErrMalformed) {
			t.Errorf("%x with a trailing byte: got %v, want ErrMalformed", b, err)
		}
		b[0] = Version + 1
		if err := m.Decode(b); !errors.Is(err, version.ErrIncompatible) {
			t.Errorf("%x: got %v, want version.ErrIncompatible", b, err)
		}
	}
}

func TestDecode_EnforcesLimits(t *testing.T) {
	for name, test := range map[string]struct {
		message message
		want    error
	}{
		"most keys":        {&Request{Keys: make([]Key, MaxItems)}, nil},
		"too many keys":    {&Request{Keys: make([]Key, MaxItems+1)}, wire.ErrMalformed},
		"smallest records": {&Response{Records: make([]Record, 100)}, nil},
		"last status":      {&Response{Status: statusCount - 1, Clock: time.Second}, nil},
		"not a refusal":    {&Response{Refusals: []Refusal{{Status: StatusOK}}}, wire.ErrMalformed},
		"unknown status":   {&Response{Status: statusCount}, wire.ErrMalformed},
	} {
		if err := test.message.Decode(test.message.AppendTo(nil)); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}

// checkDecode checks that the message in input, if there is one, survives a round trip.
func checkDecode(t *testing.T, input []byte, first, second message) {
	var err error
	fuzz.CheckAllocations(t, len(input), 128, func() { err = first.Decode(input) })
	if err == nil {
		checkRoundTrip(t, first, second)
	}
}

func FuzzRequest(f *testing.F) {
	for _, m := range samples()[1:] {
		f.Add(m.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		var r Request
		checkDecode(t, input, &r, &Request{})
		if err := r.Validate(); err != nil && err.Status != StatusInvalid && err.Status != StatusTooLarge {
			t.Fatalf("Validate returned status %d", err.Status)
		}
	})
}

func FuzzResponse(f *testing.F) {
	f.Add(newResponse(counter()).AppendTo(nil))
	f.Fuzz(func(t *testing.T, input []byte) { checkDecode(t, input, &Response{}, &Response{}) })
}
