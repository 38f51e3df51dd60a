package repotest

// This file follows the manual's steps from an empty directory to a running program, with a repository that has no
// tags. scripts/release-check.sh tests a tagged release.

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// instruction matches a block of commands, which it captures, or a file to save, with its name and its content.
	instruction = regexp.MustCompile("(?s)```sh\n(.*?)```|[Ss]ave this as `(\\S+)`:\n\n```go\n(.*?)```")
	// startCommand matches a command that starts a node, and captures its variables and its program.
	startCommand = regexp.MustCompile(`(?m)^(NODE_ID=\S+(?:[\s\\]+\w+=\S+)*) (go run \S+|\./\S+)`)
)

// A newcomer types the commands of the manual into a shell.
type newcomer struct {
	dir    string // the shell's current directory
	bin    string // GOBIN
	commit string // the hash of the branch main
	env    []string
}

// newNewcomer returns a newcomer in an empty directory, with an empty module cache. Git redirects ClusterKit's URL to a
// local repository, whose branch main is this working tree with its uncommitted changes. It refuses remote URLs.
func newNewcomer(t *testing.T) *newcomer {
	t.Helper()
	origin := filepath.ToSlash(t.TempDir())
	user := &newcomer{dir: ".", bin: t.TempDir(), env: os.Environ()}
	// "go mod tidy" needs the modules that the dependencies' tests import. In the real cache, they outlast this test.
	user.run(t, "go list -test all >/dev/null")
	setting := func(name string) string { return user.output(t, "go env "+name) } // "go env -w" may have set it.

	// The real module cache serves the dependencies that it has, and Go has verified those. It also answers which
	// versions exist, so "go get" does not look for retractions in a newer raft.
	proxies := append([]string{fileURL(setting("GOMODCACHE")) + "/cache/download"}, slices.DeleteFunc(
		regexp.MustCompile(`[,|]`).Split(setting("GOPROXY"), -1),
		func(proxy string) bool { return proxy == "direct" })...)
	user.env = append(user.env,
		"GOBIN="+user.bin,
		"GOMODCACHE="+t.TempDir(),
		"GOPROXY="+strings.Join(proxies, ","),
		"GOSUMDB=off",
		"GOPRIVATE="+modulePath,
		"GONOPROXY="+modulePath, // The user's own value would override GOPRIVATE.
		"GOWORK=off",
		"CGO_ENABLED=0", // shares the build cache of make test
		// These flags share the build cache between module caches, let the test delete its own, and link faster.
		"GOFLAGS="+setting("GOFLAGS")+" -trimpath -modcacherw -ldflags=-w",
		"GIT_CONFIG_GLOBAL=/dev/null",
		"GIT_CONFIG_COUNT=3",
		"GIT_CONFIG_KEY_0=url."+fileURL(origin)+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+modulePath,
		"GIT_CONFIG_KEY_1=protocol.allow", "GIT_CONFIG_VALUE_1=never",
		"GIT_CONFIG_KEY_2=protocol.file.allow", "GIT_CONFIG_VALUE_2=always",
	)
	user.commit = user.output(t, fmt.Sprintf("scripts/origin.sh %[1]q && git -C %[1]q rev-parse main", origin))
	user.dir = t.TempDir()
	return user
}

func fileURL(path string) string {
	return "file:///" + strings.TrimPrefix(filepath.ToSlash(path), "/")
}

// output runs a script, and returns its standard output without the surrounding space.
func (u *newcomer) output(t *testing.T, script string) string {
	t.Helper()
	script = strings.ReplaceAll(script, " && ", "\n") // With -e, bash ignores a failure on the left of &&.
	var trace strings.Builder
	cmd := exec.CommandContext(t.Context(), "bash", "-exc", script)
	cmd.Dir, cmd.Env, cmd.Stderr = u.dir, u.env, &trace
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("the last of these commands failed: %v\n%s", err, &trace)
	}
	return strings.TrimSpace(string(output))
}

// run runs a script, and stays in the directory in which it ends. The first command that fails ends the test.
func (u *newcomer) run(t *testing.T, script string) {
	t.Helper()
	// Only the last directory reaches the standard output. On Windows, pwd needs -W to print a native path.
	u.dir = u.output(t, "exec 3>&1 >&2\n"+script+"\n(pwd -W || pwd) >&3")
}

func (u *newcomer) save(t *testing.T, name, content string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(u.dir, name), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// follow runs the commands of a page and saves its files, until the page starts nodes. It returns their binary and the
// variables of each. It omits a block that starts with "git clone", which is an alternative to the one before it.
func (u *newcomer) follow(t *testing.T, page string) (binary string, variables []string) {
	t.Helper()
	for _, match := range instruction.FindAllStringSubmatch(readText(t, page), -1) {
		commands, name, content := match[1], match[2], match[3]
		if strings.HasPrefix(commands, "git clone ") {
			continue
		}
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

// checkFetched checks that the current module has the newcomer's commit of each module, and no replacement for it.
func (u *newcomer) checkFetched(t *testing.T, modules ...string) {
	t.Helper()
	for _, module := range modules {
		got := u.output(t, "go list -m "+module)
		if !regexp.MustCompile(`^\S+ v0\.0\.0-\d+-` + u.commit[:12] + `$`).MatchString(got) {
			t.Errorf("the module uses %s, want commit %s without a tag or a replacement", got, u.commit)
		}
	}
}

// checkRaft checks that the current module has selected the version of raft that the library requires.
func (u *newcomer) checkRaft(t *testing.T) {
	t.Helper()
	got := u.output(t, "go list -m github.com/hashicorp/raft")
	if !strings.Contains(readText(t, "go.mod"), "\t"+got+"\n") {
		t.Errorf("the module has selected %s, but go.mod requires another version", got)
	}
}

// checkNestedModules checks that the current module can add the published nested modules by the commit's hash. Their
// replace directives do not apply here, so each must require a version of the library that exists without a tag.
func (u *newcomer) checkNestedModules(t *testing.T) {
	t.Helper()
	modules := []string{modulePath, modulePath + "/adapters", modulePath + "/examples"}
	u.run(t, fmt.Sprintf("go get %s@%s", strings.Join(modules, "@"+u.commit+" "), u.commit))
	u.checkFetched(t, modules...)
	u.checkRaft(t)
}

// Without a version, Go takes the latest tag, or a commit that a proxy has cached. With -u, it upgrades raft.
func TestInstall_PagesNameACommit(t *testing.T) {
	t.Parallel()
	fetch := regexp.MustCompile("go (?:get|install|run) [^`\n#]*" + regexp.QuoteMeta(modulePath) + "[^`\n#]*")
	atCommit := regexp.MustCompile(`^go \w+( \S+@(main|COMMIT|[0-9a-f]{8,40}))+ *$`)
	for _, page := range markdownPages(t) {
		for _, command := range fetch.FindAllString(readText(t, page), -1) {
			if !atCommit.MatchString(command) {
				t.Errorf("%s says %q: use no flags, and end each path with @main or a commit", page, command)
			}
		}
	}
}
