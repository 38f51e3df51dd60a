package main

import (
	"fmt"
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

// timeLayouts has RFC 3339, and the forms in which "date -Iseconds", Git, PostgreSQL and Go print a time. Fractions of
// a second are optional in all. Abbreviations other than UTC are missing, because they are ambiguous.
var timeLayouts = []string{
	"2006-01-02T15:04:05Z07:00", "2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05Z07", "2006-01-02T15:04Z07:00",
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (f *timeFlag) UnmarshalText(b []byte) error {
	text := strings.TrimSpace(string(b))
	if text == "latest" {
		*f = timeFlag{isLatest: true}
		return nil
	}
	if amount, isRelative := strings.CutSuffix(text, "ago"); isRelative {
		if ago, err := time.ParseDuration(strings.TrimSpace(amount)); err == nil && ago >= 0 {
			*f = timeFlag{ago: &ago}
			return nil
		}
	}
	normalized := strings.Replace(strings.TrimSuffix(text, "+0000 UTC"), " ", "T", 1)
	if len(normalized) < len(text) {
		normalized += "Z"
	}
	normalized = strings.NewReplacer(" ", "", "UTC", "Z").Replace(normalized)
	for _, layout := range timeLayouts {
		if parsed, err := time.Parse(layout, normalized); err == nil && !parsed.IsZero() {
			*f = timeFlag{absolute: parsed}
			return nil
		}
	}
	return fmt.Errorf("%q is not a time with a date and a zone: write it like 2027-01-04T14:03:00Z, "+
		"2027-01-04T15:03:00+01:00 or '1h10m ago'", text)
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
