package main

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

// timeFlag is a moment of an archive. The zero value means that the flag is missing.
type timeFlag struct {
	// At most one field is set. ago is relative to the clock of the command.
	absolute time.Time
	ago      *time.Duration
	isLatest bool
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (f *timeFlag) UnmarshalText(b []byte) error {
	text := strings.Join(strings.Fields(string(b)), " ")
	if text == "latest" {
		*f = timeFlag{isLatest: true}
		return nil
	}
	if amount, isRelative := strings.CutSuffix(text, "ago"); isRelative {
		ago, err := parseDuration(amount)
		if err != nil || ago < 0 {
			return fmt.Errorf("%q is not an age in weeks, days, hours, minutes or seconds: "+
				"write it like '2d ago' or '1h10m ago'", text)
		}
		*f = timeFlag{ago: &ago}
		return nil
	}
	if parsed, ok := parseTime(text); ok {
		*f = timeFlag{absolute: parsed}
		return nil
	}
	cause := "is not a time with a date and a zone"
	if _, ok := parseTime(zoneName.ReplaceAllString(text, " UTC")); ok && zoneName.MatchString(text) {
		cause = "has only the abbreviation of a zone, which can mean several offsets"
	}
	return fmt.Errorf("%q %s: write it like 2027-01-04T14:03:00Z, 2027-01-04T15:03:00+01:00 or '1h10m ago'",
		text, cause)
}

// timeLayouts has RFC 3339, and the forms in which date, journalctl, Git, PostgreSQL, HTTP and Go print a time.
// Z stands for an offset, and fractions of a second are optional.
var timeLayouts = []string{
	"2006-01-02T15:04:05Z", "2006-01-02T15:04Z", "2006-01-02 15:04:05Z", "2006-01-02 15:04Z",
	"Mon 2006-01-02 15:04:05Z", "Mon Jan 2 15:04:05 2006Z", "Mon, 2 Jan 2006 15:04:05Z",
	// The output of date depends on the locale.
	"Mon Jan 2 15:04:05Z 2006", "Mon Jan 2 03:04:05 PMZ 2006",
	"Mon 2 Jan 15:04:05Z 2006", "Mon 2 Jan 2006 15:04:05Z", "Mon 2 Jan 2006 03:04:05 PMZ",
}

var (
	// offsetWithName matches a zone as Go prints it, which is an offset and then its name.
	offsetWithName = regexp.MustCompile(`([+-]\d{4}) ([A-Z]{1,4}T|[+-]\d+)$|(\+0000) UTC$`)
	// zoneName matches the abbreviation of a zone. Only UTC and GMT are certain: CST is in America, China and Cuba.
	zoneName = regexp.MustCompile(` [A-Z]{1,4}T\b`)
	// joinZone removes the space before a zone.
	joinZone = strings.NewReplacer(" UTC", "Z", " GMT", "Z", "UTC", "Z", " Z", "Z", " +", "+", " -", "-")
)

// parseTime parses a time that has a date and a certain zone.
func parseTime(text string) (time.Time, bool) {
	text = joinZone.Replace(offsetWithName.ReplaceAllString(text, "$1$3"))
	for _, layout := range timeLayouts {
		for _, zone := range []string{"Z07:00", "Z0700", "Z07"} {
			if parsed, err := time.Parse(strings.Replace(layout, "Z", zone, 1), text); err == nil && !parsed.IsZero() {
				return parsed, true
			}
		}
	}
	return time.Time{}, false
}

func (f timeFlag) isSet() bool { return f != timeFlag{} }

// resolve returns the moment of a flag that is set. It calls latest only if it needs the result.
func (f timeFlag) resolve(now time.Time, latest func() (time.Time, error)) (time.Time, error) {
	switch {
	case f.isLatest:
		return latest()
	case f.ago != nil:
		return now.Add(-*f.ago).Truncate(time.Millisecond), nil // Messages print that precision.
	}
	return f.absolute, nil
}
