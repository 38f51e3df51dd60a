package main

import (
	"io"
	"testing"
	"time"
)

func TestTimeFlag_TakesOnlyUnambiguousTimes(t *testing.T) {
	t.Parallel()
	want := time.Date(2027, 1, 4, 14, 3, 0, 0, time.UTC)
	now, latest := want.Add(70*time.Minute), func() (time.Time, error) { return want, nil }
	for _, text := range []string{
		"2027-01-04T14:03:00Z", "2027-01-04T14:03:00.000Z", "2027-01-04T15:03:00+01:00", "2027-01-04T14:03Z",
		"2027-01-04 15:03:00 +0100", "2027-01-04 09:03:00-05", "2027-01-04 14:03:00 UTC",
		"2027-01-04 14:03:00 +0000 UTC", "1h10m ago", "70m  ago", "latest",
		"1h 10m ago", "1 hour 10 minutes ago", "70 min ago", "4200 seconds ago",
		"Mon Jan  4 14:03:00 UTC 2027", "Mon Jan  4 02:03:00 PM UTC 2027", "Mon 04 Jan 2027 02:03:00 PM UTC",
		"Mon  4 Jan 14:03:00 GMT 2027", "Mon Jan  4 17:03:00 +03 2027", "Mon, 04 Jan 2027 15:03:00 +0100",
		"Mon, 04 Jan 2027 14:03:00 GMT", "Mon Jan 4 09:03:00 2027 -0500", "Mon 2027-01-04 14:03:00 UTC",
		"2027-01-04 15:03:00 +0100 CET", "2027-01-04T14:03:00,000000000+00:00", "2027-01-04 14:03 UTC",
	} {
		var flag timeFlag
		mustSucceed(t, flag.UnmarshalText([]byte(text)))
		if got, err := flag.resolve(now, latest); !got.Equal(want) || err != nil || !flag.isSet() {
			t.Errorf("%q is %v with the error %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", "10m", "-10m ago", "1 month ago", "ago", "14:03", "14:03:00Z", "2027-01-04", "2027-01-04T14:03:00",
		"2027-01-04 14:03:00 CET", "2027-01-04 14:03:00 +0100 UTC", "1799071380", "0001-01-01T00:00:00Z",
	} {
		var flag timeFlag
		wantError(t, flag.UnmarshalText([]byte(text)), "write it like")
	}
	for _, text := range []string{"Mon Jan  4 15:03:00 CET 2027", "2027-01-04 08:03:00 CST"} {
		var flag timeFlag
		wantError(t, flag.UnmarshalText([]byte(text)), "abbreviation of a zone")
	}
}

func TestDurationFlags_TakeDays(t *testing.T) {
	t.Parallel()
	parser, err := newParser(io.Discard, io.Discard)
	mustSucceed(t, err)
	for _, text := range []string{"168h", "7d", "6d24h", "7 days", "1w", "1 week", "6 days 24 hours"} {
		parsed, err := parser.Parse([]string{"pause", "--for", text})
		mustSucceed(t, err)
		got := parsed.Selected().Target.Interface().(pauseCmd).For
		parsed, err = parser.Parse([]string{"table", "put", "t", "k", "v", "--ttl", text})
		mustSucceed(t, err)
		if ttl := parsed.Selected().Target.Interface().(tablePutCmd).TTL; got != 168*time.Hour || *ttl != got {
			t.Errorf("%q gives --for %v and --ttl %v, want a week", text, got, *ttl)
		}
	}
	for _, text := range []string{"7", "1 2h", "1 month", "1M"} {
		_, err := parser.Parse([]string{"pause", "--for", text})
		wantError(t, err, "write it like 90s")
	}
}
