package repotest

// This file follows the manual's steps from an empty directory to a running program. scripts/release-check.sh tests
// the other way to install ClusterKit, which needs a tagged release.

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	// instruction matches a block of commands, which it captures, or a file to save, with its name and its content.
	instruction = regexp.MustCompile("(?s)```sh\n(.*?)```|[Ss]ave this as `(\\S+)`:\n\n```go\n(.*?)```")
	// startCommand matches a command that starts a node, and captures its variables and its program.
	startCommand = regexp.MustCompile(`(?m)^(NODE_ID=\S+(?:[\s\\]+\w+=\S+)*) (go run \S+|\./\S+)`)
	makeCommand  = regexp.MustCompile(`(?m)^make .*`)
)

// A newcomer types the commands of the manual into a shell.
type newcomer struct {
	home string // the directory in which the shell has started; it was empty then
	dir  string // the shell's current directory
	bin  string // GOBIN
	env  []string
}

// newNewcomer returns a newcomer in an empty directory. Cloning ClusterKit there yields a copy of this working tree,
// with its uncommitted changes.
func newNewcomer(t *testing.T) *newcomer {
	t.Helper()
	flags, err := exec.CommandContext(t.Context(), "go", "env", "GOFLAGS").Output() // "go env -w" may have set them.
	if err != nil {
		t.Fatal(err)
	}
	origin := filepath.ToSlash(t.TempDir())
	user := &newcomer{home: t.TempDir(), dir: ".", bin: t.TempDir()}
	user.env = append(os.Environ(),
		"GOBIN="+user.bin,
		"CGO_ENABLED=0", // shares the build cache of make test
		"GOFLAGS="+strings.TrimSpace(string(flags))+" -ldflags=-w", // links faster
		"GIT_CONFIG_GLOBAL=/dev/null",
		"GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url."+origin+".insteadOf",
		"GIT_CONFIG_VALUE_0=https://"+modulePath,
	)
	user.run(t, fmt.Sprintf(`
		git init -q --bare %[1]q
		export GIT_DIR=%[1]q GIT_WORK_TREE=. GIT_INDEX_FILE=%[1]q/index
		git add -A
		git -c user.name=test -c user.email=test@example.com commit -q -m "the working tree"`, origin))
	user.dir = user.home
	return user
}

// run runs a script, and stays in the directory in which it ends. The first command that fails ends the test.
func (u *newcomer) run(t *testing.T, script string) {
	t.Helper()
	script = strings.ReplaceAll(script, " && ", "\n") // With -e, bash ignores a failure on the left of &&.
	var trace strings.Builder
	// Only the last directory reaches the standard output. On Windows, pwd needs -W to print a native path.
	cmd := exec.CommandContext(t.Context(), "bash", "-exc", "exec 3>&1 >&2\n"+script+"\n(pwd -W || pwd) >&3")
	cmd.Dir, cmd.Env, cmd.Stderr = u.dir, u.env, &trace
	dir, err := cmd.Output()
	if err != nil {
		t.Fatalf("the last of these commands failed: %v\n%s", err, &trace)
	}
	u.dir = strings.TrimSpace(string(dir))
}

func (u *newcomer) save(t *testing.T, name, content string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(u.dir, name), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// follow runs the commands of a page and saves its files, until the page starts nodes. It returns their binary and the
// variables of each. It omits the targets of make, which install nothing and would run the tests again.
func (u *newcomer) follow(t *testing.T, page string) (binary string, variables []string) {
	t.Helper()
	for _, match := range instruction.FindAllStringSubmatch(readText(t, page), -1) {
		commands, name, content := makeCommand.ReplaceAllString(match[1], ""), match[2], match[3]
		if name != "" {
			u.save(t, name, content)
			continue
		}
		preparation, _, _ := strings.Cut(commands, "NODE_ID=")
		u.run(t, preparation)
		if starts := startCommand.FindAllStringSubmatch(commands, -1); starts != nil {
			for _, start := range starts {
				variables = append(variables, strings.ReplaceAll(start[1], `\`, ""))
			}
			return u.binaryOf(t, starts[0][2]), variables
		}
	}
	return "", nil
}

// binaryOf returns the path of the program that a command runs. It replaces go run, which does not pass signals on.
func (u *newcomer) binaryOf(t *testing.T, command string) string {
	t.Helper()
	if source, ok := strings.CutPrefix(command, "go run "); ok {
		command = "program.exe" // Windows needs the suffix, and other systems ignore it.
		u.run(t, "go build -o "+command+" "+source)
	}
	return filepath.Join(u.dir, command)
}

// Until the changelog has a release, no module proxy has this code.
func TestInstall_NoPageFetchesAMissingRelease(t *testing.T) {
	t.Parallel()
	released := regexp.MustCompile(`(?m)^## \d`).MatchString(readText(t, "CHANGELOG.md"))
	fetch := regexp.MustCompile(`go (get|install|run) (-\S+ )*` + regexp.QuoteMeta(modulePath) + `\S*`)
	for _, page := range markdownPages(t) {
		if command := fetch.FindString(readText(t, page)); command != "" && !released {
			t.Errorf("%s says %q, but nothing is released: link to docs/getting-started.md#install", page, command)
		}
	}
}
