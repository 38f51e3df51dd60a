package command

import (
	"regexp"
	"slices"
	"strings"
)

var (
	headerFlag = regexp.MustCompile(`^--?header$`)
	userInfo   = regexp.MustCompile(`://[^/?]*@`)
)

// titleOf returns the command line for the top of a report. People share reports, so it hides the values of headers,
// and the user and password of a URL.
func titleOf(args []string) string {
	shown := slices.Clone(args)
	previous := ""
	for i, arg := range args {
		shown[i] = userInfo.ReplaceAllString(arg, "://…@")
		flag, _, _ := strings.Cut(arg, "=")
		isHeader := headerFlag.MatchString(flag) || headerFlag.MatchString(previous)
		previous = arg
		if name, _, ok := strings.Cut(arg, ":"); ok && isHeader {
			shown[i] = name + ":…"
		}
	}
	return strings.Join(append([]string{"bench"}, shown...), " ")
}
