package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/skshohagmiah/clusterkit"
)

func TestVersion_PrintsRelease(t *testing.T) {
	t.Parallel()
	const want = "clusterkit " + clusterkit.Version + "\n"
	for _, arg := range []string{"version", "--version"} {
		if code, out, stderr := runCLI(t.Context(), arg); code != exitOK || out != want {
			t.Errorf("clusterkit %s: exit code %d, output %q, want %q; stderr: %s", arg, code, out, want, stderr)
		}
	}
}

func TestHelp_GroupsEveryCommand(t *testing.T) {
	t.Parallel()
	_, help, _ := runCLI(t.Context(), "--help")
	// kong lists the commands without a group under "Commands:".
	if strings.Contains(help, "Commands:") || !strings.Contains(help, "\nBack up and restore\n  backup ") {
		t.Errorf("the help does not have every command in a group:\n%s", help)
	}
}

func TestParser_ActsAlikeWithoutTheOtherCommands(t *testing.T) {
	t.Parallel()
	// parse returns the help or the error.
	parse := func(args []string, options ...kong.Option) (text string) {
		var out strings.Builder
		defer func() { text += fmt.Sprint(recover(), out.String()) }()
		parser, err := newParser(&out, &out, options...)
		mustSucceed(t, err)
		_, err = parser.Parse(args)
		return fmt.Sprint(err)
	}
	for _, line := range []string{
		"", "--help", "stats", "status --help", "status table", "table", "table --help", "table gte", "table get",
		"table get --help", "table get t k --raww", "table scan get", "table --version", "verify-backup --help",
		"cert ca --help", "drain --help", "--help table get", "Table get",
	} {
		args := strings.Fields(line)
		if got, want := parse(args, withoutOtherCommands(args)), parse(args); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
	parser, err := newParser(nil, nil, withoutOtherCommands([]string{"table", "get", "t", "k"}))
	mustSucceed(t, err)
	if commands := parser.Model.Leaves(false); len(commands) != 1 {
		t.Errorf("got %d commands, want only table get", len(commands))
	}
}
