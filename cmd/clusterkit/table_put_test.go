package main

import (
	"strings"
	"testing"
)

func TestEncodeValue_DecodesOnlyJSON(t *testing.T) {
	t.Parallel()
	const littleEndian, bigEndian = "\xff\xfe\"\x00\xe9\x00\"\x00", "\xfe\xff\x00\"\x00\xe9\x00\""
	for _, c := range []struct {
		kind                 valueType
		input, want, wantErr string
	}{
		{kind: typeJSON, input: "\ufeff\"é\"\r\n", want: "\"é\"\r\n"},
		{kind: typeJSON, input: littleEndian, want: `"é"`},
		{kind: typeJSON, input: bigEndian, want: `"é"`},
		{kind: typeJSON, input: "\"\xe9\"", wantErr: "not UTF-8"},
		{kind: typeJSON, input: "\ufeff\"\xe9\"", wantErr: "not UTF-8"},
		{kind: typeJSON, input: "1\x00", wantErr: `'\x00'`},
		{kind: typeString, input: "\ufeff é\r\n", want: "\"\ufeff é\\r\\n\""},
		{kind: typeString, input: littleEndian, wantErr: "convert UTF-16"},
		{kind: typeBytes, input: "\xff\xfea\x00", want: `"//5hAA=="`},
	} {
		got, err := encodeValue([]byte(c.input), c.kind)
		if string(got) != c.want || (err != nil && (c.wantErr == "" || !strings.Contains(err.Error(), c.wantErr))) {
			t.Errorf("%q as %v: got %q and %v, want %q and %q", c.input, c.kind, got, err, c.want, c.wantErr)
		}
	}
}
