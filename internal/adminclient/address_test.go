package adminclient

import (
	"net/url"
	"strings"
	"testing"
)

// FuzzAddress checks that a rejected address produces an error that shows the expected format,
// and that an accepted address is an HTTP or HTTPS URL that survives a round trip.
func FuzzAddress(f *testing.F) {
	for _, s := range []string{
		"127.0.0.1:8080", ":8080", "http://h:1/prefix", "https://[::1]:9", "ftp://h", "h", "http://h?x=y", "",
		"http://", "//h:1", "a b:1", "%zz:1",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var a, reparsed Address
		if err := a.UnmarshalText([]byte(text)); err != nil {
			if !strings.Contains(err.Error(), "HOST:PORT") {
				t.Errorf("%q: error %q does not show the expected format", text, err)
			}
			return
		}
		if u, err := url.Parse(a.Base.String()); err != nil || u.Host == "" ||
			(u.Scheme != "http" && u.Scheme != "https") {
			t.Errorf("%q was accepted as %q, %v", text, a.Base, err)
		}
		err := reparsed.UnmarshalText([]byte(a.Base.String()))
		if err != nil || reparsed.Base.String() != a.Base.String() {
			t.Errorf("%q: round trip = %v, %v; want %v", text, reparsed.Base, err, a.Base)
		}
	})
}
