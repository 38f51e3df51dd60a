package main

import (
	"io"
	"strings"

	"github.com/alecthomas/kong"
)

// completionCmd prints a shell completion script.
type completionCmd struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"bash, zsh or fish."`
}

// Help implements kong.HelpProvider.
func (*completionCmd) Help() string {
	return "To enable completion in the current shell:\n\n" +
		"    bash: source <(clusterkit completion bash)\n" +
		"    zsh:  source <(clusterkit completion zsh)\n" +
		"    fish: clusterkit completion fish | source"
}

// bashTableNames completes the name of a table. The names come from a node, so the shell must not expand them
// as compgen -W would.
const bashTableNames = `_clusterkit_tables() {
	local name
	COMPREPLY=()
	while IFS= read -r name; do
		if [[ $name == "${COMP_WORDS[COMP_CWORD]}"* ]]; then COMPREPLY+=("$(printf %q "$name")"); fi
	done < <("${COMP_WORDS[0]}" table list --names 2>/dev/null)
}
`

// Run prints the script. The zsh script reuses the bash function through bashcompinit.
func (c *completionCmd) Run(e *env) error {
	switch c.Shell {
	case "fish":
		printFishCompletion(e.stdout, e.model.Node)
		return nil
	case "zsh":
		safePrintf(e.stdout, "autoload -U +X bashcompinit && bashcompinit\n")
	}
	if _, err := io.WriteString(e.stdout, bashTableNames); err != nil {
		return err
	}
	printBashCompletion(e.stdout, e.model.Node)
	return nil
}

func printBashCompletion(out io.Writer, root *kong.Node) {
	safePrintf(out, "_clusterkit() {\n\tlocal words\n")
	safePrintf(out, "\tcase $COMP_CWORD:${COMP_WORDS[1]}:${COMP_WORDS[2]}:${COMP_WORDS[COMP_CWORD]} in\n")
	printCase := func(pattern string, n *kong.Node) {
		safePrintf(out, "\t%s) words='%s' ;;\n", pattern, strings.Join(completionWords(n), " "))
	}
	printCase("1:*", root)
	for _, command := range root.Children {
		for _, sub := range command.Children {
			path := command.Name + ":" + sub.Name
			if takesTableName(sub) {
				safePrintf(out, "\t3:%s: | 3:%[1]s:[!-]*) _clusterkit_tables; return ;;\n", path)
			}
			printCase("*:"+path+":*", sub)
		}
		printCase("*:"+command.Name+":*", command)
	}
	safePrintf(out, "\tesac\n\tCOMPREPLY=($(compgen -W \"$words\" -- \"${COMP_WORDS[COMP_CWORD]}\"))\n}\n")
	safePrintf(out, "complete -o default -F _clusterkit clusterkit\n")
}

func printFishCompletion(out io.Writer, root *kong.Node) {
	for _, command := range root.Children {
		safePrintf(out, "complete -c clusterkit -f -n __fish_use_subcommand -a %s -d '%s'\n",
			command.Name, strings.ReplaceAll(command.Help, "'", ""))
		condition := "__fish_seen_subcommand_from " + command.Name
		printRule := func(condition string, words []string) {
			safePrintf(out, "complete -c clusterkit -n '%s' -a '%s'\n", condition, strings.Join(words, " "))
		}
		printRule(condition, completionWords(command))
		for _, sub := range command.Children {
			words := completionWords(sub)
			if takesTableName(sub) {
				words = append(words, "(clusterkit table list --names 2>/dev/null)")
			}
			printRule(condition+"; and __fish_seen_subcommand_from "+sub.Name, words)
		}
	}
}

// takesTableName reports whether the first argument of a command is the name of a table.
func takesTableName(n *kong.Node) bool {
	return len(n.Positional) > 0 && n.Positional[0].Name == "table"
}

// completionWords returns the subcommands and flags that can follow the command n.
func completionWords(n *kong.Node) (out []string) {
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
