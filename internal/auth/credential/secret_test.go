package credential

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"
)

// The random bytes of first are 0xe0 to 0xfb, and second has them in reverse.
const (
	first  = "4OHi4+Tl5ufo6err7O3u7/Dx8vP09fb3+Pn6+4jwtms="
	second = "+/r5+Pf29fTz8vHw7+7t7Ovq6ejn5uXk4+Lh4BcBjuk="
)

func parseOne(t *testing.T, text string) Secret {
	t.Helper()
	secrets, err := ParseSecrets(text)
	if err != nil || len(secrets) != 1 {
		t.Fatalf("got %d secrets and %v, want one", len(secrets), err)
	}
	return secrets[0]
}

// The expected values come from another implementation of RFC 5869. If they change, old and new nodes cannot connect.
func TestSecret_DerivesKnownValues(t *testing.T) {
	t.Parallel()
	s := parseOne(t, first)
	authority, err := s.Authority()
	if err != nil {
		t.Fatal(err)
	}
	key, err := authority.Key.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ name, got, want string }{
		{"gossip key", hex.EncodeToString(s.GossipKey()),
			"30ec25165c7f57ebd2fb52429f2e55137dd09946c490017cb728dd6b8485857d"},
		{"token", s.Token(), "9d5412955c933c93939f2599ce53558f28cb1970522afd0090614522154a39d0"},
		{"authority's key", hex.EncodeToString(key),
			"5bc0e24a98579b16226501307eff5ab2722b6dbd5dc578aa37ce17d587012cfb"},
		{"authority's name", authority.Certificate.Subject.String(), "CN=ClusterKit authority e7fcb57a2e0001d3"},
	} {
		if test.got != test.want {
			t.Errorf("%s: got %s, want %s", test.name, test.got, test.want)
		}
	}
}

func TestParse_KeepsTheOrderOfAList(t *testing.T) {
	t.Parallel()
	for _, separator := range []string{",", ", ", "\n", "\r\n", "\n\n"} {
		secrets, err := ParseSecrets(second + separator + first + "\n")
		if err != nil || len(secrets) != 2 || secrets[1].Token() != parseOne(t, first).Token() ||
			secrets[0].Token() == secrets[1].Token() {
			t.Errorf("separator %q: got %d secrets and %v, want both in order", separator, len(secrets), err)
		}
	}
}

func TestParse_RefusesOtherForms(t *testing.T) {
	t.Parallel()
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	for name, text := range map[string]string{
		"nothing":                     " ,\n",
		"a password":                  "correct-horse-battery-staple",
		"a password of 32 in base64":  encode("correct-horse-battery-staple-123"),
		"a padded password in base64": encode("hunter2" + strings.Repeat("\x00", 25)),
		"a password of 44":            "hunter2" + strings.Repeat("A", 36) + "=",
		"a typing error":              "5" + first[1:],
		"too few bytes":               first[:24],
		"too many bytes":              first[:40] + second,
		"no padding":                  strings.TrimSuffix(first, "="),
		"the token":                   parseOne(t, first).Token(),
		"a password in a list":        first + ",correct-horse-battery-staple",
	} {
		_, err := ParseSecrets(text)
		if err == nil || !strings.Contains(err.Error(), "clusterkit keys generate") {
			t.Errorf("%s: got %v, want an error that names the command", name, err)
		} else if len(text) > 8 && strings.Contains(err.Error(), text[:8]) {
			t.Errorf("%s: the error quotes it: %v", name, err)
		}
	}
}

func TestSecret_IsNotPrinted(t *testing.T) {
	t.Parallel()
	s := parseOne(t, first)
	printed := fmt.Sprintf("%v %+v %#v", s, []Secret{s}, &s)
	for _, form := range []string{"224 225", "0xe0, 0xe1", first} {
		if strings.Contains(printed, form) {
			t.Errorf("fmt prints the secret: %s", printed)
		}
	}
}
