package setting

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
)

// inUTF16 encodes text without a byte order mark. It does not use the library that decodes it.
func inUTF16(text string, isBigEndian bool) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		pair := []byte{byte(unit & 0xff), byte(unit >> 8)}
		if isBigEndian {
			slices.Reverse(pair)
		}
		encoded = append(encoded, pair...)
	}
	return string(encoded)
}

func fileWith(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReadFile_DecodesEveryForm(t *testing.T) {
	t.Parallel()
	const text = " crème\r\n🍵\n"
	for name, content := range map[string]string{
		"UTF-8":                 text,
		"UTF-8 with a mark":     "\uFEFF" + text,
		"UTF-16, little-endian": inUTF16("\uFEFF"+text, false),
		"UTF-16, big-endian":    inUTF16("\uFEFF"+text, true),
	} {
		if got, err := ReadFile(fileWith(t, content)); err != nil || got != text {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, text)
		}
	}
	// The parser of the text must be able to refuse Latin-1, so nothing may replace its bytes.
	for _, mark := range []string{"", "\uFEFF"} {
		if got, err := ReadFile(fileWith(t, mark+"cr\xe8me")); err != nil || got != "cr\xe8me" {
			t.Errorf("Latin-1 after %q: got %q, %v, want the same bytes", mark, got, err)
		}
	}
}

func TestReadFile_RefusesWhatIsNotText(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{
		fileWith(t, inUTF16("secret", false)):                 "UTF-16",
		fileWith(t, "first\n"+inUTF16("\uFEFFsecond", false)): "UTF-16",
		fileWith(t, strings.Repeat("x", maxFileBytes+1)):      "16 MiB",
		fileWith(t, "\uFEFF\r\n"):                             "empty",
		filepath.Join(t.TempDir(), "a-secret"):                "readable",
		t.TempDir():                                           "readable",
	} {
		_, err := ReadFile(path)
		if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Contains(text, path) {
			t.Errorf("%s: got %v, want an error with %q and without the path", path, err, want)
		}
	}
	if text, err := ReadFile(fileWith(t, strings.Repeat("x", maxFileBytes))); err != nil || len(text) != maxFileBytes {
		t.Errorf("a file at the limit: got %d bytes, %v", len(text), err)
	}
}

func TestList_IgnoresSpaceAndEmptyItems(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"a,b c", "a,b c,", ",a,,b c", " a ,\tb c\r", "a\nb c\n", "a\rb c",
		"a,\r\n  b c,\r\n", "\uFEFFa\r\n\uFEFFb c\u00A0",
	} {
		if got, want := List(text), []string{"a", "b c"}; !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
	if got := List(" , \n"); len(got) != 0 {
		t.Errorf("got %q, want no items", got)
	}
}

func TestVariable_RefusesWhatOnlyAShellReads(t *testing.T) {
	for want, values := range map[string][]string{
		"quotes": {
			`"/s3cret"`, `'/s3cret'`, `""`, `"/s3cret"` + "\r", `“/s3cret”`, "`s3cret`", `"/s3cret`, `/s3cret"`,
			`/mnt/"s3cret 1"/data`, `/mnt/'s3cret 1'/data`, `/s3cret\ 1`, `a,"s3cret",b`, `a,'s3cret',b`,
			`["s3cret"]`, `'[{"name":"s3cret"}]'`, `a, 's3cret' ,b`, `/s3cret \`, "„/s3cret“", "«/s3cret»",
		},
		"~": {"~", "~/s3cret", "~app/s3cret", "~app", `~\s3cret`, "~first.lastname@example.com/s3cret"},
		"${NAME}": {
			"${HOME}/s3cret", "/s3cret/$NODE_ID", "$s3cret", "s3cret-$(hostname)", "$(POD_IP):9001", "${A:-s3cret}",
			`%APPDATA%\s3cret`, `$env:TEMP\s3cret`, `[{"prefix":"${TENANT}/s3cret"}]`, "{a}/$s3cret",
			"$1/s3cret", "%h/s3cret", "/s3cret/%i",
			"%CD%/s3cret", "/s3cret/$$", "{{ .Values.s3cret }}",
		},
		"comment": {
			"/s3cret # the volume", "/s3cret\t#volume", "/s3cret #2", " # s3cret", "/s3cret #", `"/s3cret" # volume`,
			`{"watches":5} # s3cret`, "a,\n# s3cret\nb", `/s3cret # a 12" disk`, "/s3cret ; the volume",
			"/s3cret // the volume", "/s3cret;",
		},
	} {
		for _, value := range values {
			t.Setenv("DATA_DIR", value)
			_, err := Variable("DATA_DIR")
			if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Contains(text, "s3cret") {
				t.Errorf("%q: got %v, want an error with %q that does not quote the value", value, err, want)
			}
		}
	}
}

func TestVariable_ChecksWhatMayHaveOddCharactersToo(t *testing.T) {
	for pair, want := range map[string]string{
		"NODE_NAME=one # the first": "comment", `NODE_NAME="Server #1"`: "quotes", "APP_BUILD=build-$ID": "${NAME}",
		"AUTH_TOKEN=~/secrets/auth-token": "~", `ROLES=[{"name": "a", "prefix": "${TENANT}/"}]`: "${NAME}",
		`ROLES=[{"prefix": "$(TENANT)/"}]`: "${NAME}", "NODE_NAME='Chris'": "quotes",
		`ROLES='[{"name": "a"}]'`: "quotes", `NODE_NAME=Server "${HOSTNAME}"`: "${NAME}",
	} {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
		if _, err := Variable(name); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want an error with %q", pair, err, want)
		}
	}
}

func TestVariable_KeepsOrdinaryValues(t *testing.T) {
	for name, values := range map[string][]string{
		"DATA_DIR": {
			"", "/data", "/home/o'brien/my data", "/mnt/c#/data", `C:\PROGRA~1\app`, `\\host\c$\data`, "/mnt/100%/data",
			"//host/share",
		},
		"CLUSTERKIT_ADDR":     {"https://ann:caf%C3%A9@proxy:443"},
		"JOIN_ADDR":           {"[fe80::1%eth0]:80,[fe80::2%eth0]:80", "a:1,\n b:2"},
		"NODE_NAME":           {"Server #1", "Bob's box", "Rack #3 east", "Chris'", `the "big" one`},
		"APP_BUILD":           {"build #123 (main)", "1.4.0~rc1"},
		"AUTH_TOKEN":          {"~abcdefghijklmno", "~ab/cdefghijklmnopq+="},
		"ROLES":               {`[{"name": "a", "grants": [{"table": "kv", "prefix": " $SYS/'a'/ # %b% \\ $\"$"}]}]`, "[]"},
		"TOTAL_CLIENT_LIMITS": {"{\n  \"watches\": 5,\n  \"bytes\": 7\n}"},
	} {
		for _, want := range values {
			for _, value := range []string{want, want + "\r", " " + want + "\r\n", "\uFEFF" + want} {
				t.Setenv(name, value)
				if got, err := Variable(name); err != nil || got != want {
					t.Errorf("%s=%q: got %q, %v, want %q", name, value, got, err, want)
				}
			}
		}
	}
}
