package main

import (
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/skshohagmiah/clusterkit"
)

// savedOnWindows returns the paths of files with text, as Notepad and PowerShell save it.
func savedOnWindows(t *testing.T, text string) []string {
	t.Helper()
	text = strings.ReplaceAll(text, "\n", "\r\n")
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
	mustSucceed(t, err)
	return []string{saveText(t, "\uFEFF"+text), saveText(t, wide)}
}

func TestFiles_MayComeFromWindows(t *testing.T) {
	t.Parallel()
	secret, secretFile := saveOutput(t, "keys", "generate")
	addr := startNodeWith(t, clusterkit.Security{Secret: secret, AuthReads: true})
	ca, _ := saveOutput(t, "keys", "show", "ca", "--secret-file", secretFile)
	token, _ := saveOutput(t, "keys", "show", "token", "--secret-file", secretFile)
	secrets, cas, tokens := savedOnWindows(t, secret), savedOnWindows(t, ca), savedOnWindows(t, token)
	for i := range secrets {
		saveOutput(t, "settings", "--addr", addr, "--secret-file", secrets[i])
		saveOutput(t, "settings", "--addr", addr, "--ca", cas[i], "--token-file", tokens[i])
	}

	dir := t.TempDir()
	saveOutput(t, "cert", "ca", "--dir", dir)
	for _, name := range []string{caCertFile, caKeyFile} {
		content, err := os.ReadFile(filepath.Join(dir, name))
		mustSucceed(t, err)
		mustSucceed(t, os.Rename(savedOnWindows(t, string(content))[1], filepath.Join(dir, name)))
	}
	saveOutput(t, "cert", "client", "app", "--dir", dir)
}

func TestVariables_MayHaveSpaceAroundThem(t *testing.T) {
	secret, secretFile := saveOutput(t, "keys", "generate")
	addr := startNodeWith(t, clusterkit.Security{Secret: secret, AuthReads: true})
	_, caFile := saveOutput(t, "keys", "show", "ca", "--secret-file", secretFile)
	token, tokenFile := saveOutput(t, "keys", "show", "token", "--secret-file", secretFile)
	for name, variables := range map[string]map[string]string{
		"secret":      {"CLUSTER_SECRET": secret, "CLUSTER_SECRET_FILE": ""},
		"secret file": {"CLUSTER_SECRET_FILE": secretFile, "CLUSTERKIT_CERT": ""},
		"token":       {"CLUSTERKIT_CA": caFile, "CLUSTERKIT_TOKEN": token, "CLUSTER_SECRET": ""},
		"token file":  {"CLUSTERKIT_CA": caFile, "CLUSTERKIT_TOKEN_FILE": tokenFile, "CLUSTERKIT_TOKEN": ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("CLUSTERKIT_ADDR", addr+"\r")
			t.Setenv("CLUSTERKIT_RAW_TCP", "on\r")
			for name, value := range variables {
				t.Setenv(name, " "+value+"\r")
			}
			saveOutput(t, "settings")
		})
	}
}

func TestVariables_MustNotBeWrittenForAShell(t *testing.T) {
	for _, name := range []string{
		"CLUSTERKIT_ADDR", "CLUSTERKIT_TOKEN", "CLUSTERKIT_TOKEN_FILE", "CLUSTERKIT_CA", "CLUSTERKIT_CERT",
		"CLUSTERKIT_KEY", "CLUSTER_SECRET", "CLUSTER_SECRET_FILE",
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("CLUSTERKIT_ADDR", "127.0.0.1:1")
			t.Setenv(name, `"s3cret"`)
			code, _, stderr := runCLI(t.Context(), "status")
			wantContains(t, "the error", stderr, name+": ", "quotes")
			if code == exitOK || strings.Contains(stderr, "s3cret") {
				t.Errorf("got the code %d and %q, want a failure that does not quote the value", code, stderr)
			}
			// These commands do not use the variable.
			saveOutput(t, "keys", "generate")
			saveOutput(t, "status", "--help")
		})
	}
	t.Setenv("CLUSTER_SECRET_FILE", "~/secret")
	t.Setenv("CLUSTER_SECRET", "${SECRET}")
	saveOutput(t, "keys", "show", "--secret-file", saveText(t, testSecret()))
}

func TestLists_IgnoreSpaceAndEmptyItems(t *testing.T) {
	t.Parallel()
	parse := func(line ...string) *cli {
		t.Helper()
		parser, err := newParser(io.Discard, io.Discard)
		mustSucceed(t, err)
		_, err = parser.Parse(line)
		mustSucceed(t, err)
		return parser.Model.Target.Addr().Interface().(*cli)
	}
	for command, items := range map[string][2]string{
		"plan --add": {"a", "b"}, "plan --remove": {"a", "b"}, "keys show --host": {"a", "b"},
		"cert node n --host": {"a", "b"}, "debug --nodes": {"a:1", "b:2"},
		"recover --data-dir d --keep": {"a=a:1", "b=b:2"},
	} {
		line := strings.Fields(command)
		want := parse(append(line, items[0], line[len(line)-1], items[1])...)
		if got := parse(append(line, ", "+items[0]+" ,, "+items[1]+",\r")...); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the list differs from the repeated flag", command)
		}
		if reflect.DeepEqual(parse(append(line, items[1])...), want) {
			t.Errorf("%s: the repeated flag has lost an item", command)
		}
	}
}

func TestBackup_RefusesAnArchiveThatWasNamedForAShell(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"~/archive", `"/archive"`, "$HOME/archive"} {
		_, _, stderr := runCLI(t.Context(), "backup", "--addr", "127.0.0.1:1", "--follow="+dir)
		wantContains(t, "the error", stderr, dir, "put ./ before it")
	}
	mustSucceed(t, checkLocal("./~/archive"))
	mustSucceed(t, checkLocal(filepath.Join(t.TempDir(), "Disk #2")))
	if entries, err := os.ReadDir("."); err != nil || len(entries) > 0 {
		t.Errorf("the command has created %v, %v", entries, err)
	}
}
