package command

import (
	"regexp"
	"strings"
)

var (
	flagWithValue = regexp.MustCompile(`^--?[\w-]+=`)
	userInfo      = regexp.MustCompile(`://[^/?]*@`)
	query         = regexp.MustCompile(`(?s)(://[^?]*\?).*`)
)

// titleOf returns the command line for the top of a report. People share reports, so it hides whatever may have
// credentials: a body, the value of a header, and the user, password and query of a URL.
func titleOf(args []string) string {
	shown, previous := []string{"bench"}, ""
	for _, arg := range args {
		if prefix := flagWithValue.FindString(arg); prefix != "" && previous != "body" {
			shown = append(shown, prefix+hideCredentials(strings.Trim(prefix, "-="), arg[len(prefix):]))
		} else {
			shown = append(shown, hideCredentials(previous, arg))
		}
		if previous = ""; strings.HasPrefix(arg, "-") {
			previous = strings.TrimLeft(arg, "-")
		}
	}
	return strings.Join(shown, " ")
}

// hideCredentials returns what a title shows of the value of a flag.
func hideCredentials(flag, value string) string {
	switch {
	case value == "" || strings.HasPrefix(value, "@"): // It names a file.
		return value
	case flag == "body":
		return "…"
	case flag == "header":
		if name, _, ok := strings.Cut(value, ":"); ok {
			return name + ":…"
		}
		return "…"
	default:
		return query.ReplaceAllString(userInfo.ReplaceAllString(value, "://…@"), "${1}…")
	}
}
