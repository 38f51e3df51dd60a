package setting

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// leftovers has the syntax that a shell interprets, but that "docker run --env-file", systemd or Kubernetes may pass on
// unchanged. The prefix ^[^{]* spares the strings in JSON, where a key's prefix may have any character.
var leftovers = []struct {
	pattern *regexp.Regexp
	problem string
}{
	{regexp.MustCompile(`(^|\s)#[^"]*$`), "a comment, which only a shell removes: put it on a line of its own"},
	{regexp.MustCompile("^[\"'`“‘]|[\"'`”’]$|" + `^[^{]*(".*"|'.*[/,]'|\\ )`),
		"quotes or escapes, which only a shell removes: write it without them"},
	{regexp.MustCompile(`\$[{(]\w|^[^{]*(\$[A-Za-z_]|%[A-Za-z_]\w*%)`),
		"a reference such as ${NAME}, which nothing has replaced: write the value itself"},
	// A token may start with a tilde, but has at least 16 characters.
	{regexp.MustCompile(`^~[\w.-]{0,14}([/\\]|$)`), "a ~, which only a shell replaces: write the full path"},
	{regexp.MustCompile(`^\s|\s$`), "space or a line break at one end: remove it"},
}

// numberSign matches the end of a name such as "Server #1".
var numberSign = regexp.MustCompile(`\s#\d+$`)

// Variable returns an environment variable without the space around it. It also returns an error if the value was
// written for a shell. Suppose that a file has DATA_DIR="/data", and Docker keeps the quotes. The node would store its
// data in a directory named " instead of the volume.
func Variable(name string) (string, error) {
	value := Trim(os.Getenv(name))
	if name == "NODE_NAME" || name == "APP_BUILD" {
		return value, check(numberSign.ReplaceAllString(value, ""))
	}
	return value, check(value)
}

// CheckPath returns an error if a path was written for a shell, and would name an entry of the working directory
// instead. A path that is absolute or starts with ./ is taken literally.
func CheckPath(path string) error {
	if filepath.IsAbs(path) || strings.HasPrefix(path, "./") {
		return nil
	}
	return check(path)
}

func check(value string) error {
	for _, leftover := range leftovers {
		if leftover.pattern.MatchString(value) {
			return fmt.Errorf("the value has %s", leftover.problem)
		}
	}
	return nil
}
