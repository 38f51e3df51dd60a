package main

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

// importText runs "table import" with a file that has the text.
func (n *tableNode) importText(wantCode int, want, args, text string) {
	n.t.Helper()
	file := filepath.Join(n.t.TempDir(), "lines")
	n.must(os.WriteFile(file, []byte(text), 0o600))
	n.run(wantCode, want, "import "+args+" "+file)
}

func TestTableImport_TakesWhatScanPrints(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	n.must(errors.Join(
		n.users.SetMany(n.ctx, map[string]testUser{"": {}, "a\xff\xfe": {Name: "<\u2028😀>"}}),
		n.users.Set(n.ctx, "large", testUser{Visits: math.MaxUint64}),
		n.users.Set(n.ctx, "brief", testUser{Score: 0.1}, replica.WithTTL(time.Hour)),
		n.notes.SetMany(n.ctx, map[string]string{"empty": "", "odd\n": "\x00\xff\xc3\"", "text": `a\b` + "\x1b"}),
		n.notes.Set(n.ctx, "longest", strings.Repeat("\x01", 1<<20-1)+"\xff"),
		n.files.SetMany(n.ctx, map[string][]byte{"empty": {}, "binary": {0, 0xff, 0xfe}}),
	))
	changing := regexp.MustCompile(`"revision":"\d+"|3[56]\d\d(\.\d+)?s`)
	for _, table := range []string{"users", n.notes.Name(), "files"} {
		before := n.run(exitOK, "", "scan -o json "+table)
		n.run(exitOK, "", "delete --all "+table)
		n.importText(exitOK, "found 0 already there", table, before)
		n.importText(exitOK, `"imported":0`, table+" -o json", before)
		n.importText(exitOK, "found 0 already there", table+" --overwrite", before)
		after := n.run(exitOK, "", "scan -o json "+table)
		if changing.ReplaceAllString(after, "") != changing.ReplaceAllString(before, "") {
			t.Errorf("%s: got %.999s, want %.999s", table, after, before)
		}
	}
}

func TestTableImport_ReportsWhatItLeaves(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	n.importText(exitOK, "Imported 2 keys", "users",
		"\ufeff"+`{"key":"a","value":{"name":"Ann"}}`+"\r\n \r\n\ufeff\ufeff"+ // as after cat, with an empty file
			`{"key_base64":"/w==","value_base64":"e30="}`)
	changed := `{"key":"a","value":{"visits":0, "name":"Ann"}}` + "\n" + `{"key_base64":"/w==","value":{"visits":1}}`
	n.importText(exitIncomplete, `line 2: left key "\xff"`, "users", changed)
	n.importText(exitIncomplete, `"imported":0,"present":1,"left":1`, "users -o json", changed)
	n.importText(exitFailed, "has no table", "nothing", "")

	for text, want := range map[string]string{
		`[{"key":"a","value":{}}]`:                               "JSON array",
		"{\n  \"key\": \"a\"":                                    "pretty-printed",
		"a\t{}":                                                  "scan with -o json",
		"\x1f\x8b\x08\x00":                                       "gunzip",
		"{\x00\"\x00":                                            "UTF-16",
		`{"key":"` + "\xe4" + `","value":{}}`:                    "not UTF-8",
		`{"key":"\ud800","value":{}}`:                            "invalid at byte",
		`{"key":"a","key":"b","value":{}}`:                       "duplicate",
		`{"key":"a","value":{}}{"key":"b"}`:                      "more than one value",
		`{"key":"a","Value":{}}`:                                 `"Value" is unknown`,
		`{"key":1,"value":{}}`:                                   `"key" is not a string`,
		`{"value":{}}`:                                           `no "key"`,
		`{"key":"a","revision":"1"}`:                             `no "value"`,
		`{"key":"a","text":"NaN"}`:                               "cannot show",
		`{"key":"b","key_base64":"YQ==","value":{}}`:             "differ",
		`{"key_base64":"YQ","value":{}}`:                         "base64",
		`{"key":"a","value":{},"ttl":60}`:                        `"ttl" is not a string`,
		`{"key":"a","value":{},"ttl":"-1s"}`:                     "the TTL is -1s",
		`{"key":"a","value":{"nmae":""}}`:                        `unknown field "nmae"`,
		`{"key":"a","value":{"visits":-1}}`:                      "does not match",
		`{"key":"a","value":null}`:                               "would change",
		`{"value":{},"key":"` + strings.Repeat("k", 4097) + `"}`: "the key has 4097 bytes",
	} {
		n.importText(exitFailed, want, "users", "\n"+text)
		n.importText(exitFailed, "line 2: ", "users", "\n"+text)
	}
	n.importText(exitFailed, "line 1: ", n.notes.Name(), `{"key":"a","value":1}`)
	n.importText(exitFailed, "too large", n.notes.Name(), `{"key":"a","value":"`+strings.Repeat("v", 1<<20+1)+`"}`)
	n.importText(exitFailed, "base64", "files", `{"key":"a","value":"plain text"}`)
}

func TestTableImport_LosesNothingSilently(t *testing.T) {
	type login struct {
		Name string `json:"name"`
		Hash string `json:"-"    cbor:"hash"`
	}
	inParallelBubble(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, func(node *clusterkit.ClusterKit) [2]*replica.Table[login] {
			lock.New(node, "locks")
			return [2]*replica.Table[login]{
				replica.New[login](node, "old", replica.Options{}), replica.New[login](node, "new", replica.Options{}),
			}
		})
		old, imported, client := c.App(0)[0], c.App(0)[1], simulatedClient(t, c)
		mustSucceed(t, old.Set(t.Context(), "ann", login{Name: "Ann"}, replica.WithTTL(time.Minute)))
		mustSucceed(t, old.Set(t.Context(), "bob", login{Name: "Bob", Hash: "secret"}))
		time.Sleep(50 * time.Second)
		table := func(name string) tableClient {
			return tableClient{apiClient: client, outputFlags: outputFlags{JSON: true}, Table: name}
		}
		lines := outputOf(t, &tableScanCmd{tableClient: table("old")})

		_, err := execute(t.Context(), &tableImportCmd{tableClient: table("new")}, lines)
		wantError(t, err, "line 2: its value lacks stored data")
		_, err = execute(t.Context(), &tableImportCmd{tableClient: table("locks")}, `{"key":"job","value":{}}`)
		wantError(t, err, "holds locks")
		_, err = execute(t.Context(), &tableImportCmd{tableClient: table("new")},
			`{"key":"cy","value":{},"incomplete":false}`+"\n"+`{"key":"di","value":{},"ttl_setting":"1h"}`)
		wantError(t, err, `line 2: it has "ttl_setting" without "ttl"`)

		wantTTL := func(least, most time.Duration) {
			t.Helper()
			entry, err := imported.GetEntry(t.Context(), "ann")
			if err != nil || entry.TTL < least || entry.TTL > most {
				t.Errorf("got %+v, %v; want a TTL of %v to %v", entry, err, least, most)
			}
		}
		wantTTL(9*time.Second, 11*time.Second)
		_, err = imported.Update(t.Context(), "ann", func(l *login, _ *replica.KeyState) error {
			l.Name = "Anne"
			return nil
		})
		mustSucceed(t, err)
		wantTTL(59*time.Second, time.Minute)
	})
}
