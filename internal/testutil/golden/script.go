package golden

import "strings"

// RunScript runs a data-driven script, and returns its text with the expected outputs replaced by the actual ones.
// Pass the result to Check. A script consists of paragraphs like this one:
//
//	# A comment.
//	a command
//	another command
//	----
//	the expected output, which ends at an empty line
//
// RunScript calls run for each command, and output at each line "----". That returns whole lines, none of them empty.
func RunScript(text string, run func(command string), output func() string) string {
	var out strings.Builder
	inExpectedOutput := false
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		switch {
		case line == "":
			inExpectedOutput = false
			out.WriteString("\n")
		case inExpectedOutput:
		case line == "----":
			out.WriteString("----\n" + output())
			inExpectedOutput = true
		case strings.HasPrefix(line, "#"):
			out.WriteString(line + "\n")
		default:
			out.WriteString(line + "\n")
			run(line)
		}
	}
	return out.String()
}

// SplitCommand splits a command of a script into its words and its key=value options.
func SplitCommand(command string) (words []string, options map[string]string) {
	options = map[string]string{}
	for field := range strings.FieldsSeq(command) {
		if key, value, ok := strings.Cut(field, "="); ok {
			options[key] = value
			continue
		}
		words = append(words, field)
	}
	return words, options
}
