package codec

import (
	"encoding/json"
	"errors"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// This file decides whether two texts are the same number.

// maxFloatDigits is the most significant digits that the exact value of a float64 has.
const maxFloatDigits = 767

var numberPattern = regexp.MustCompile(`^(-?)(\d+)(?:\.(\d+))?(?:[eE]([-+]?\d+))?$`)

// A decimal is a number as a JSON document has it. The zero value stands for anything that is not a number.
type decimal struct {
	// exact is the same text for all spellings of the number, such as "15e-1" for 1.50. It is "0" for zero.
	exact string
	// digits counts the significant digits, and lastPlace is the power of ten of the last one. Zeros at the end of a
	// fraction are only padding, but those before the point count.
	digits    int
	lastPlace int64
	// isInteger means that the number has neither a point nor an exponent, like an ID.
	isInteger bool
}

// parseDecimal parses a value of parseTree that is a number, with or without quotes.
func parseDecimal(tree any) decimal {
	text, _ := tree.(string)
	if number, ok := tree.(json.Number); ok {
		text = number.String()
	}
	parts := numberPattern.FindStringSubmatch(text)
	if parts == nil {
		return decimal{}
	}
	sign, fraction := parts[1], strings.TrimRight(parts[3], "0")
	digits := strings.TrimLeft(parts[2]+fraction, "0")
	significant := strings.TrimRight(digits, "0")
	if significant == "" {
		return decimal{exact: "0"}
	}
	exponent, err := strconv.ParseInt(parts[4], 10, 32)
	if errors.Is(err, strconv.ErrRange) {
		return decimal{exact: text}
	}
	lastPlace := exponent - int64(len(fraction))
	return decimal{
		exact:  sign + significant + "e" + strconv.FormatInt(lastPlace+int64(len(digits)-len(significant)), 10),
		digits: len(digits), lastPlace: lastPlace, isInteger: parts[3] == "" && parts[4] == "",
	}
}

// asFloat returns the field exact of the number that a client reads after d was stored in a float with 32 or 64 bits.
// It returns "" if that loses a digit of d.
//
// No digit is lost if d is what the float prints as with that many digits. For example, 19.989999999999998 is the
// float64 19.99 with 17 digits. But 9007199254740993.0 is not the float64 9007199254740992 with any number of digits.
//
// An integer never qualifies, because it may be an ID. Although 1234567890123456768 happens to be a float64, JSON shows
// that as 1234567890123456800.
func (d decimal) asFloat(bits int) string {
	if d.isInteger || d.digits > maxFloatDigits {
		return ""
	}
	f, err := strconv.ParseFloat(d.exact, bits)
	if err != nil || f == 0 { // This also bounds the exponent for isNear.
		return ""
	}
	// Python and JavaScript print a float32 as the shortest float64. For a power of two, that is not always near.
	if !d.isNear(f) && d.exact != shortest(f, 64) {
		return ""
	}
	return shortest(f, bits)
}

// isNear reports whether f differs from d by at most half a unit of its last digit. Programs round a tie either way.
func (d decimal) isNear(f float64) bool {
	difference, _ := new(big.Rat).SetString(d.exact)
	difference.Sub(difference, new(big.Rat).SetFloat64(f))
	halfUnit, _ := new(big.Rat).SetString("0.5e" + strconv.FormatInt(d.lastPlace, 10))
	return difference.Abs(difference).Cmp(halfUnit) <= 0
}

// shortest returns the field exact of the JSON form of a float.
func shortest(f float64, bits int) string {
	return parseDecimal(strconv.FormatFloat(f, 'e', -1, bits)).exact
}
