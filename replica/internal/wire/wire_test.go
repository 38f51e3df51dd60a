package wire

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// values has one field for each encoding.
type values struct {
	number   uint64
	size     int
	duration time.Duration
	flag     bool
	text     string
}

func (v values) encode() []byte {
	b := AppendInt(AppendUint(nil, v.number), v.size)
	return AppendBytes(AppendBool(AppendDuration(b, v.duration), v.flag), v.text)
}

func decodeValues(b []byte) (values, error) {
	d := NewDecoder(b)
	v := values{d.Uint(), d.Int(), d.Duration(), d.Bool(), d.Text()}
	return v, d.Finish()
}

func TestEncoding_IsStable(t *testing.T) {
	const want = "ac02" + "07" + "03" + "01" + "026869"
	if got := hex.EncodeToString(values{300, 7, -2, true, "hi"}.encode()); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDecoder_AcceptsExactlyTheEncodedBytes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := values{
			rapid.Uint64().Draw(t, "number"), rapid.IntRange(0, math.MaxInt32).Draw(t, "size"),
			time.Duration(rapid.Int64().Draw(t, "duration")), rapid.Bool().Draw(t, "flag"),
			rapid.String().Draw(t, "text"),
		}
		b := want.encode()
		if got, err := decodeValues(b); err != nil || got != want {
			t.Fatalf("got %v, %v, want %v", got, err, want)
		}
		for n := range b {
			if _, err := decodeValues(b[:n]); !errors.Is(err, ErrMalformed) {
				t.Fatalf("%d of %d bytes: got %v, want ErrMalformed", n, len(b), err)
			}
		}
		if _, err := decodeValues(append(b, 0)); !errors.Is(err, ErrMalformed) {
			t.Fatalf("trailing byte: got %v, want ErrMalformed", err)
		}
	})
}

func TestDecoder_RejectsValuesOutOfRange(t *testing.T) {
	overflow := bytes.Repeat([]byte{0xff}, 11)
	for name, test := range map[string]struct {
		input []byte
		read  func(*Decoder) bool // reports whether the result is zero
	}{
		"Uint overflow":     {overflow, func(d *Decoder) bool { return d.Uint() == 0 }},
		"Duration overflow": {overflow, func(d *Decoder) bool { return d.Duration() == 0 }},
		"large Int":         {AppendUint(nil, math.MaxInt32+1), func(d *Decoder) bool { return d.Int() == 0 }},
		"negative Int":      {AppendInt(nil, -1), func(d *Decoder) bool { return d.Int() == 0 }},
		"Bool":              {[]byte{2}, func(d *Decoder) bool { return !d.Bool() }},
		"Count":             {[]byte{2, 0, 0}, func(d *Decoder) bool { return d.Count(2) == 0 }},
		"Bytes":             {[]byte{3, 0}, func(d *Decoder) bool { return d.Bytes() == nil }},
	} {
		d := NewDecoder(append(test.input, 1))
		if !test.read(&d) || !errors.Is(d.Err(), ErrMalformed) || d.More() || d.Byte() != 0 {
			t.Errorf("%s: want ErrMalformed and only zero results", name)
		}
	}
}

func TestDecoder_ResultsCannotGrowIntoTheInput(t *testing.T) {
	d := NewDecoder([]byte{1, 'a', 'b'})
	_ = append(d.Bytes(), 'x')
	if rest := string(d.Rest()); rest != "b" {
		t.Errorf("the rest is %q, want b", rest)
	}
}

func FuzzDecoder(f *testing.F) {
	f.Add(values{300, 7, -2, true, "hi"}.encode())
	f.Fuzz(func(t *testing.T, input []byte) {
		want, err := decodeValues(input)
		if err != nil {
			return
		}
		if got, err := decodeValues(want.encode()); err != nil || got != want {
			t.Fatalf("got %v, %v, want %v", got, err, want)
		}
	})
}
