// Package duration parses the durations in variables, flags and requests.
package duration

import (
	"regexp"
	"strconv"
	"time"
)

var days = regexp.MustCompile(`[0-9.]+d`)

// Parse is time.ParseDuration with the further unit "d", which is 24 hours. For example, it takes "7d" and "1d12h".
func Parse(text string) (time.Duration, error) {
	return time.ParseDuration(days.ReplaceAllStringFunc(text, func(amount string) string {
		count, err := strconv.ParseFloat(amount[:len(amount)-1], 64)
		if err != nil {
			return amount
		}
		return strconv.FormatFloat(24*count, 'f', 9, 64) + "h"
	}))
}
