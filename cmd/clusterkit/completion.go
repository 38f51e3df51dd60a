package main

import (
	"strings"

	"github.com/alecthomas/kong"
)

// completion prints what has a shell complete command lines.
type completion struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"bash, zsh or fish."`
}

// Help implements kong.HelpProvider.
func (*completion) Help() string {
	return `In bash and zsh: source <(clusterkit completion bash), or zsh. In fish: clusterkit completion fish | source.`
}

// Run implements the command.
func (c *completion) Run(e *env) error {
	if c.Shell == "fish" {
		for _, n := range e.model.Children {
			say(e.out, "complete -c clusterkit -f -n __fish_use_subcommand -a %s -d '%s'\n",
				n.Name, strings.ReplaceAll(n.Help, "'", ""))
			say(e.out, "complete -c clusterkit -n '__fish_seen_subcommand_from %s' -a '%s'\n",
				n.Name, strings.Join(words(n), " "))
		}
		return nil
	}
	if c.Shell == "zsh" {
		say(e.out, "autoload -U +X bashcompinit && bashcompinit\n")
	}
	say(e.out, "_clusterkit() {\n\tlocal words\n\tcase $COMP_CWORD:${COMP_WORDS[1]} in\n\t1:*) words='%s' ;;\n",
		strings.Join(words(e.model.Node), " "))
	for _, n := range e.model.Children {
		say(e.out, "\t*:%s) words='%s' ;;\n", n.Name, strings.Join(words(n), " "))
	}
	say(e.out, "\tesac\n\tCOMPREPLY=($(compgen -W \"$words\" -- \"${COMP_WORDS[COMP_CWORD]}\"))\n}\ncomplete -o "+
		"default -F _clusterkit clusterkit\n")
	return nil
}

// words are what may follow a command: its own commands, and the flags of all.
func words(n *kong.Node) (out []string) {
	for _, child := range n.Children {
		out = append(out, child.Name)
	}
	for _, flags := range n.AllFlags(true) {
		for _, f := range flags {
			out = append(out, "--"+f.Name)
		}
	}
	return out
}
