package main

import (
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
	} {
		var flag timeFlag
		mustSucceed(t, flag.UnmarshalText([]byte(text)))
		if got, err := flag.resolve(now, latest); !got.Equal(want) || err != nil || !flag.isSet() {
			t.Errorf("%q is %v with the error %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", "10m", "-10m ago", "10 minutes ago", "14:03", "14:03:00Z", "2027-01-04", "2027-01-04T14:03:00",
		"2027-01-04 14:03:00 CET", "2027-01-04 14:03:00 +0100 UTC", "1799071380", "0001-01-01T00:00:00Z",
	} {
		var flag timeFlag
		wantError(t, flag.UnmarshalText([]byte(text)), "write it like")
	}
}
