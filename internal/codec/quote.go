package codec

import (
	"encoding/base64"
	"encoding/json"
	"slices"
	"unicode/utf8"
)

// escapes has what encoding/json writes for each ASCII character, or "" if that is the character itself.
var escapes = func() (escapes [utf8.RuneSelf]string) {
	for c := range rune(utf8.RuneSelf) {
		if quoted := must(json.Marshal(string(c))); len(quoted) > len(`"c"`) {
			escapes[c] = string(quoted[1 : len(quoted)-1])
		}
	}
	return escapes
}()

// special is 1 for each byte that is not ASCII or has an escape.
var special = func() (special [256]uint8) {
	for c := range special {
		if c >= utf8.RuneSelf || escapes[c] != "" {
			special[c] = 1
		}
	}
	return special
}()

// plainLength returns the length of the longest prefix of s without a special byte.
func plainLength[Text string | []byte](s Text) int {
	rest := s
	for len(rest) >= 8 && special[rest[0]]|special[rest[1]]|special[rest[2]]|special[rest[3]]|
		special[rest[4]]|special[rest[5]]|special[rest[6]]|special[rest[7]] == 0 {
		rest = rest[8:]
	}
	for len(rest) > 0 && special[rest[0]] == 0 {
		rest = rest[1:]
	}
	return len(s) - len(rest)
}

// AppendString appends what encoding/json writes for the string s.
func AppendString[Text string | []byte](b []byte, s Text) []byte {
	if extended, ok := appendQuoted(b, s); ok {
		return extended
	}
	return append(b, must(json.Marshal(string(s)))...)
}

// appendQuoted appends what encoding/json writes for the string s. It reports false unless s is valid UTF-8.
func appendQuoted[Text string | []byte](b []byte, s Text) (_ []byte, ok bool) {
	b = append(slices.Grow(b, len(s)+len(`""`)), '"')
	copied := 0
	for i := plainLength(s); i < len(s); i += plainLength(s[i:]) {
		r, size := utf8.DecodeRuneInString(string(s[i:min(i+utf8.UTFMax, len(s))]))
		var escape string
		switch {
		case r < utf8.RuneSelf:
			escape = escapes[r]
		case size == 1:
			return nil, false
		case r == '\u2028':
			escape = `\u2028`
		case r == '\u2029':
			escape = `\u2029`
		}
		if escape != "" {
			b, copied = append(append(b, s[copied:i]...), escape...), i+size
		}
		i += size
	}
	return append(append(b, s[copied:]...), '"'), true
}

// appendBase64 appends the JSON form of a byte slice that is not nil.
func appendBase64(b, data []byte) []byte {
	b = slices.Grow(b, base64.StdEncoding.EncodedLen(len(data))+len(`""`))
	return append(base64.StdEncoding.AppendEncode(append(b, '"'), data), '"')
}
