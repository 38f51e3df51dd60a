package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
)

// testSecret returns a secret with both characters that a URL escapes.
func testSecret() string {
	return credential.EncodeSecret([credential.SecretRandomBytes]byte([]byte("some \xfb\xff\xbf random-looking bytes")))
}

// revealsPartOf reports whether output has twelve consecutive characters of a credential.
func revealsPartOf(output, credential string) bool {
	for ; len(credential) >= 12; credential = credential[1:] {
		if strings.Contains(output, credential[:12]) {
			return true
		}
	}
	return false
}

func TestRun_RefusesASecretInEveryCommandAndPosition(t *testing.T) {
	t.Parallel()
	parser, err := newParser(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	text := testSecret()
	forms := []string{
		text, strings.TrimSuffix(text, "="), "--" + text, "--unknown=" + text, "CLUSTER_SECRET=" + text,
		"https://" + text + "/", text + "\n" + text, "old" + text,
	}
	for _, leaf := range parser.Model.Leaves(false) {
		var command []string
		for node := leaf; node.Type == kong.CommandNode; node = node.Parent {
			command = slices.Insert(command, 0, node.Name)
		}
		for position := range len(command) + 1 {
			for _, form := range forms {
				args := slices.Insert(slices.Clone(command), position, form)
				code, out, stderr := runCLI(t.Context(), args...)
				if code != exitUsage || revealsPartOf(out+stderr, text) || !strings.Contains(stderr, "--secret-file") {
					t.Fatalf("%q: exit code %d, output %q, want a refusal without the secret", args, code, out+stderr)
				}
			}
		}
	}
}

func TestRun_HidesMisplacedCredentials(t *testing.T) {
	t.Parallel()
	secrets, err := credential.ParseSecrets(testSecret())
	if err != nil {
		t.Fatal(err)
	}
	const addr = "--addr=127.0.0.1:1"
	for name, credential := range map[string]string{
		"secret":           testSecret(),
		"operators' token": secrets[0].Token(),
		"role's token":     "q3Zx+Lr0/Tn8VbKm2WcYd7Hs5JfGa9Pe/Uo4XiNt1Ek=",
		"truncated token":  "q3Zx+Lr0/Tn8VbKm2WcYd7Hs5JfGa9Pe/Uo4X",
		"DataDir's token":  "MFRGGZDFMZTWQ2LKNNWG23TPOBYXE43UOV3HO6DZPI2DKNRXGQ3T",
	} {
		for _, line := range []string{
			"X", "--X", "table X", "status X", "keys show X", "keys show token X", "keys generate X",
			"keys show --secret-file X", "status --token-file X " + addr, "status --token-file=X " + addr,
			"status --addr X:x", "status --addr http://127.0.0.1:1/X", "status --ca X " + addr, "status --timeout X",
			"status -o X", "status --secret X", "status --secret=X", "drain X " + addr, "key X " + addr,
			"weight node-1 X", "verify-backup X", "inspect X",
		} {
			args := strings.Fields(strings.ReplaceAll(line, "X", credential))
			code, out, stderr := runCLI(t.Context(), args...)
			if code == exitOK || revealsPartOf(out+stderr, credential) {
				t.Errorf("%s in %q: exit code %d, output %q", name, line, code, out+stderr)
			}
		}
	}
}

func TestRun_HidesATokenOfAnyForm(t *testing.T) {
	const token = "a.token.without.random.looks"
	for _, args := range [][]string{{"status", "--addr=127.0.0.1:1", "--token-file", token}, {"status", token}} {
		if _, out, stderr := runCLI(t.Context(), args...); stderr == "" || revealsPartOf(out+stderr, token) {
			t.Errorf("%q: output %q", args, out+stderr)
		}
		t.Setenv("CLUSTERKIT_TOKEN", token) // Only this tells the second command that its argument is a token.
	}
}

// CI systems pass credentials in variables, so a variable for a path easily gets the file's content instead.
func TestRun_HidesCredentialsInEveryVariable(t *testing.T) {
	parser, err := newParser(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	command, err := parser.Parse([]string{"status"})
	if err != nil {
		t.Fatal(err)
	}
	_, caFile := saveOutput(t, "keys", "show", "ca", "--secret-file", saveText(t, testSecret()))
	// These two have too few capitals to look random, as happens by chance.
	plainBytes := bytes.Repeat([]byte("\x69\xb7\x1d"), credential.SecretRandomBytes)
	plainSecret := credential.EncodeSecret([credential.SecretRandomBytes]byte(plainBytes))
	plainKey := strings.Repeat("ghij", 16) + "\n" + strings.Repeat("wxyz", 4)
	for value, confidential := range map[string]string{
		testSecret():                         testSecret(),
		strings.TrimSuffix(plainSecret, "="): plainSecret,
		"-----BEGIN A KEY-----\n" + plainKey + "\n-----END A KEY-----\n": plainKey,
	} {
		for _, flag := range command.Flags() {
			for _, variable := range flag.Envs {
				t.Run(variable, func(t *testing.T) {
					t.Setenv("CLUSTERKIT_ADDR", "127.0.0.1:1")
					if variable == "CLUSTERKIT_CERT" || variable == "CLUSTERKIT_KEY" { // Alone, neither is read.
						t.Setenv("CLUSTERKIT_CA", caFile)
						t.Setenv("CLUSTERKIT_CERT", os.DevNull)
						t.Setenv("CLUSTERKIT_KEY", os.DevNull)
					}
					t.Setenv(variable, value)
					_, out, stderr := runCLI(t.Context(), "status")
					if stderr == "" || revealsPartOf(out+stderr, confidential) {
						t.Errorf("output %q", out+stderr)
					}
				})
			}
		}
	}
}

func TestRun_QuotesOrdinaryMistakes(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{"stauts"}, {"status", "--adr"}, {"status", "a-node-with-a-very-long-name-in-eu-west-1"},
		{"verify-backup", "/Users/Ann/Backups/clusterkit/production/2027-01-04T10"},
		{"status", "0b5e1a52-6c1f-4f0e-9d53-0c8f4f7a2b11"},
	} {
		if _, _, stderr := runCLI(t.Context(), args...); !strings.Contains(stderr, args[len(args)-1]) {
			t.Errorf("%q: the error %q does not quote the mistake", args, stderr)
		}
	}
}

func TestRun_DoesNotHideThePathOfAFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a.b", "ACME", "PLATFORM", "clusterkit")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CLUSTERKIT_CA", dir)
	if _, _, stderr := runCLI(t.Context(), "drain"); stderr == "" || strings.Contains(stderr, hiddenWord) {
		t.Errorf("the error is %q", stderr)
	}
}
