package main

import (
	"cmp"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/skshohagmiah/clusterkit/internal/util/duration"
)

// unitsOfWords has the units that people write out, or that only other tools abbreviate so.
var unitsOfWords = map[string]string{
	"day": "d", "days": "d", "hour": "h", "hours": "h", "hr": "h", "hrs": "h",
	"minute": "m", "minutes": "m", "min": "m", "mins": "m", "second": "s", "seconds": "s", "sec": "s", "secs": "s",
}

// durationTerm matches one amount with its unit, such as "10 minutes ".
var durationTerm = regexp.MustCompile(`([0-9.]+) *([a-zµμ]+) *`)

// parseDuration is duration.Parse for a flag. It also takes spaces, words and weeks, as in "1 hour 10 min".
func parseDuration(text string) (time.Duration, error) {
	return duration.Parse(durationTerm.ReplaceAllStringFunc(strings.TrimSpace(text), func(term string) string {
		parts := durationTerm.FindStringSubmatch(term)
		amount, unit := parts[1], parts[2]
		isWeeks := unit == "w" || unit == "week" || unit == "weeks"
		if weeks, err := strconv.ParseFloat(amount, 64); err == nil && isWeeks {
			return strconv.FormatFloat(7*weeks, 'f', -1, 64) + "d"
		}
		return amount + cmp.Or(unitsOfWords[unit], unit)
	}))
}

// decodeDuration replaces kong's mapper for durations, which knows no days.
func decodeDuration(ctx *kong.DecodeContext, target reflect.Value) error {
	var text string
	if err := ctx.Scan.PopValueInto("duration", &text); err != nil {
		return err
	}
	parsed, err := parseDuration(text)
	if err != nil {
		return fmt.Errorf("%q is not a duration: write it like 90s, 1h30m or 7d", text)
	}
	target.SetInt(int64(parsed))
	return nil
}
