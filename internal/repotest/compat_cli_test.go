package repotest

import (
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// readHelp returns the help of a command such as "clusterkit table", and of all commands below it. The parser generates
// its lists of commands, flags and variables from the code.
func readHelp(t *testing.T, program, command string) map[string]string {
	t.Helper()
	text := output(t, exec.CommandContext(t.Context(), program, append(strings.Fields(command)[1:], "--help")...))
	help := map[string]string{command: text}
	if !strings.HasPrefix(text, "Usage: "+command+" <command>") {
		requireFound(t, flagsIn(text), command)
		return help
	}
	_, lists, _ := strings.Cut(text, "\nFlags:\n")
	subcommands := submatches(`(?m)^  ([a-z][\w-]*(?: [\w-]+)*)  `, lists)
	requireFound(t, subcommands, command)
	for _, subcommand := range subcommands {
		maps.Copy(help, readHelp(t, program, "clusterkit "+subcommand))
	}
	return help
}

func requireFound(t *testing.T, names []string, command string) {
	t.Helper()
	if len(names) == 0 {
		t.Fatalf("found no list in the help of %q: adapt this test to its form", command)
	}
}

var flagLine = regexp.MustCompile(`(?m)^  (?:(-\w), |    )?(--[\w-]+)(?:=|  |$)`)

// flagsIn returns the long and short flags that a help text lists. It ignores those that a description mentions.
func flagsIn(help string) (flags []string) {
	_, lists, _ := strings.Cut(help, "\nFlags:\n")
	for _, match := range flagLine.FindAllStringSubmatch(lists, -1) {
		flags = append(flags, match[1], match[2])
	}
	return without(flags, []string{""})
}

// commandBreaks returns the commands and flags that have disappeared. A flag that several commands had, and that none
// has now, is one break.
func commandBreaks(old, current map[string]string) (breaks []breakage) {
	var remaining []string
	for _, help := range current {
		remaining = append(remaining, flagsIn(help)...)
	}
	lostBy := make(map[string][]string)
	for _, command := range slices.Sorted(maps.Keys(old)) {
		if current[command] == "" {
			breaks = append(breaks, broken(command, "the CLI lacks this command"))
			continue
		}
		for _, flag := range without(flagsIn(old[command]), flagsIn(current[command])) {
			lostBy[flag] = append(lostBy[flag], command)
		}
	}
	for _, flag := range slices.Sorted(maps.Keys(lostBy)) {
		if len(lostBy[flag]) > 1 && !slices.Contains(remaining, flag) {
			breaks = append(breaks, broken(flag, "no command has this flag"))
			continue
		}
		for _, command := range lostBy[flag] {
			breaks = append(breaks, broken(command+" "+flag, "the command lacks this flag"))
		}
	}
	return breaks
}

func TestCompat_FindsLostCommandsAndFlags(t *testing.T) {
	t.Parallel()
	const (
		flags   = "Usage\n\nFlags:\n  -h, --help    Help.\n"
		addr    = "      --addr=HOST    Address.\n"
		ttl     = "      --ttl=DURATION\n"
		mention = "                   Unlike\n                   --ttl=1s\n"
	)
	old := map[string]string{
		"ck put":  flags + addr + ttl + "  -f, --file=FILE    File.\n",
		"ck get":  flags + addr + ttl,
		"ck drop": flags + addr,
	}
	expectBreaks(t, commandBreaks(old, old))
	expectBreaks(t, commandBreaks(old, map[string]string{
		"ck put": flags + "      --file=FILE    File.\n" + mention + "      --ttl-limit=DURATION\n",
		"ck get": flags + ttl,
	}), "--addr", "ck drop", "ck put --ttl", "ck put -f")
}
