package codec

import (
	"bytes"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// Parsing JSON into a Go type can round numbers, cut or pad arrays, and ignore nulls and repeated names, all without an
// error. For example, a client sends {"id":9007199254740993} for a map[string]any, and would read 9007199254740992
// back. This file detects every such change in one way. It compares two documents:
//
//   - given is what a client has sent.
//   - shown is the JSON form of the resulting value, which the client would read.
//
// Everything in given must be in shown. shown may have more, because a client may omit fields. It may also spell
// a value in another way, such as a float with fewer digits.

var errNotJSON = errors.New("the body is not a single JSON value")

var errEncoding = errors.New("the body has a byte order mark or is not UTF-8: send UTF-8 without that mark")

var errNotUnicode = errors.New("a string is not valid Unicode: use UTF-8 and complete surrogate pairs")

// unmarshalKnown is like json.Unmarshal, but refuses unknown fields.
func unmarshalKnown(body []byte, v any) error {
	err := jsonv2.Unmarshal(body, v, onlyKnownFields)
	switch {
	case err == nil || json.Valid(body):
		return err
	case !utf8.Valid(body) || bytes.HasPrefix(body, []byte("\ufeff")):
		return errEncoding
	}
	return errNotJSON
}

// onlyKnownFields are the options of a json.Decoder with DisallowUnknownFields, which would copy its input.
var onlyKnownFields = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsonv2.RejectUnknownMembers(true))

// checkSize refuses a value that no table would store, before the comparison spends memory on it.
func checkSize(encoded []byte) error {
	if len(encoded) > MaxJSONValueBytes {
		return fmt.Errorf("%w: it has %d bytes, and the limit is %d", ErrTooLarge, len(encoded), MaxJSONValueBytes)
	}
	return nil
}

// checkShown returns an error unless everything in given is in shown. Both must be valid JSON.
func checkShown(s *shape, given, shown []byte) error {
	isShown := bytes.Equal(bytes.TrimSpace(given), shown)
	if isShown && utf8.Valid(given) && !bytes.Contains(given, []byte(`\u`)) {
		return nil // The common case needs no scan.
	}
	text := scanJSON(given)
	if !text.isUnicode {
		return errNotUnicode
	}
	if isShown {
		return nil
	}
	tree, err := parseGiven(given, text)
	if err != nil {
		return err
	}
	if err := compareTrees(s, tree, parseTree(shown)); err != nil {
		return fmt.Errorf("%s%w", rootPath, err)
	}
	return nil
}

// parseGiven is parseTree for a client's document. It refuses repeated names, and more elements than a value can have.
func parseGiven(given []byte, text jsonText) (any, error) {
	if text.commas-text.names > MaxJSONValueBytes { // Each element needs a byte. This limits the size of the tree.
		return nil, fmt.Errorf("%w: it has more than %d elements", ErrTooLarge, MaxJSONValueBytes)
	}
	tree := parseTree(given)
	if countNames(tree) != text.names {
		return nil, errors.New("an object repeats a name: use each name once")
	}
	return tree, nil
}

// jsonText has the properties of a JSON document that parsing hides.
type jsonText struct {
	names     int // in all objects, including repeated ones
	commas    int // between members and between elements
	isUnicode bool
}

// scanJSON examines valid JSON.
func scanJSON(data []byte) (text jsonText) {
	const escapeBytes = len(`\u0000`)
	escapedAt := func(i int) rune {
		if !bytes.HasPrefix(data[i:], []byte(`\u`)) {
			return 0
		}
		code, _ := strconv.ParseInt(string(data[i+2:i+escapeBytes]), 16, 32) // Valid JSON has four digits here.
		return rune(code)
	}
	inString := false
	for i := 0; i < len(data); i++ {
		switch c := data[i]; {
		case c == '"':
			inString = !inString
		case c == ':' && !inString:
			text.names++
		case c == ',' && !inString:
			text.commas++
		case c == '\\' && utf16.IsSurrogate(escapedAt(i)):
			if utf16.DecodeRune(escapedAt(i), escapedAt(i+escapeBytes)) == utf8.RuneError {
				return text
			}
			i += 2*escapeBytes - 1
		case c == '\\':
			i++
		}
	}
	text.isUnicode = utf8.Valid(data)
	return text
}

// parseTree returns the generic form of a JSON value, with numbers as json.Number. It returns nil for invalid JSON.
func parseTree(data []byte) (tree any) {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err := decoder.Decode(&tree); err != nil {
		return nil
	}
	return tree
}

// visitTree calls visit for a value and for all values inside it.
func visitTree(tree any, visit func(any)) {
	visit(tree)
	switch tree := tree.(type) {
	case map[string]any:
		for _, member := range tree {
			visitTree(member, visit)
		}
	case []any:
		for _, element := range tree {
			visitTree(element, visit)
		}
	}
}

func countNames(tree any) (names int) {
	visitTree(tree, func(value any) {
		members, _ := value.(map[string]any)
		names += len(members)
	})
	return names
}

// compareTrees returns an error unless everything in given is in shown. Its text starts with a path.
// An interface and a self-encoding type have no inner shapes, so s also describes the values inside them.
func compareTrees(s *shape, given, shown any) error {
	if shown == nil && isEmpty(given) && (s.kind == kindList || s.kind == kindMap) {
		return nil // A nil slice or map equals an empty one.
	}
	switch given := given.(type) {
	case map[string]any:
		if shown, ok := shown.(map[string]any); ok {
			return compareObjects(s, given, shown)
		}
	case []any:
		if shown, ok := shown.([]any); ok && len(given) == len(shown) {
			return compareArrays(s, given, shown)
		}
	default:
		if given == shown || isRespelled(s, given, shown) {
			return nil
		}
	}
	return fmt.Errorf(" would change from %.60s to %.60s: %s",
		must(json.Marshal(given)), must(json.Marshal(shown)), adviceFor(given))
}

func compareObjects(s *shape, given, shown map[string]any) error {
	for name, member := range given {
		entry, declared := s.entry(rawKey(name))
		if !declared {
			entry.shape = s
		}
		shownMember, present := shown[name]
		switch {
		case present:
		case declared && s.kind == kindStruct:
			shownMember = parseTree(jsonFormat.zero(entry))
		case s.kind == kindOpaque && isEmpty(member):
			continue
		default:
			return fmt.Errorf(" would not keep the name %.60q: check its spelling and its case", name)
		}
		if err := compareTrees(entry.shape, member, shownMember); err != nil {
			return fmt.Errorf(".%.60s%w", name, err)
		}
	}
	return nil
}

func compareArrays(s *shape, given, shown []any) error {
	elem := s
	if s.kind == kindList {
		elem = s.elem
	}
	for i := range given {
		err := compareTrees(elem, given[i], shown[i])
		if err == nil {
			continue
		}
		if s.kind == kindOpaque && slices.Equal(sortedElements(given), sortedElements(shown)) {
			return nil // A set chooses its own order.
		}
		return fmt.Errorf("[%d]%w", i, err)
	}
	return nil
}

func sortedElements(list []any) []string {
	texts := make([]string, len(list))
	for i, element := range list {
		texts[i] = string(must(json.Marshal(element)))
	}
	slices.Sort(texts)
	return texts
}

// isEmpty reports whether omitempty would omit a value.
func isEmpty(tree any) bool {
	switch tree := tree.(type) {
	case map[string]any:
		return len(tree) == 0
	case []any:
		return len(tree) == 0
	case json.Number:
		return parseDecimal(tree).exact == "0"
	}
	return slices.Contains([]any{nil, false, ""}, tree)
}

// belowNanosecond matches a time with a fraction that time.Time cannot hold.
var belowNanosecond = regexp.MustCompile(`[.,]\d{9}0*[1-9]`)

// isRespelled reports whether shown is another spelling of the scalar given.
func isRespelled(s *shape, given, shown any) bool {
	givenText, givenIsText := given.(string)
	_, shownIsText := shown.(string)
	givenNumber, shownNumber := parseDecimal(given), parseDecimal(shown)
	switch {
	case given == nil || s.kind == reflect.String.String():
		return false
	case givenNumber.exact != "" && shownNumber.exact != "":
		return isSameNumber(s, givenNumber, shownNumber)
	case s.kind == timeType.String():
		return !belowNanosecond.MatchString(givenText)
	}
	// Only the type knows which texts are equivalent, as "90s" and "1m30s" are.
	return s.kind == kindOpaque && (givenIsText || shownIsText)
}

// isSameNumber reports whether shown has the digits of given, or is the float that given prints.
func isSameNumber(s *shape, given, shown decimal) bool {
	mayBeFloat32 := s.kind == reflect.Float32.String() || s.kind == kindOpaque
	return shown.exact == given.exact || shown.exact == given.asFloat(64) ||
		(mayBeFloat32 && shown.exact == given.asFloat(32))
}

// checkNumbersShown is checkShown for a protobuf message. Its JSON form allows several spellings of names and
// values, but parsing changes only floating-point numbers. It is therefore enough that shown has each number
// somewhere. Zero is exempt, because a message omits it.
func checkNumbersShown(given, shown []byte) (err error) {
	counts := make(map[string]int)
	visitTree(parseTree(shown), func(value any) { counts[parseDecimal(value).exact]++ })
	take := func(number string) bool {
		if number == "" || counts[number] == 0 {
			return false
		}
		counts[number]--
		return true
	}
	visitTree(parseTree(given), func(value any) {
		number := parseDecimal(value)
		if err != nil || number.exact == "" || number.exact == "0" {
			return
		}
		if !take(number.exact) && !take(number.asFloat(64)) && !take(number.asFloat(32)) {
			err = fmt.Errorf("the number %.60s would be rounded: %s", value, adviceFor(value))
		}
	})
	return err
}

// adviceFor returns the fix for a value of parseTree that would change.
func adviceFor(given any) string {
	if parseDecimal(given).isInteger {
		return "send a value that the type can hold: an ID needs a string or an integer type, and only a number " +
			"whose last digits do not matter may get a decimal point"
	}
	return "send a value that the type can hold"
}
