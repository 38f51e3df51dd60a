// Package setting reads variables, lists and text files as people write them. The node, the client and the CLI share
// it, so that they agree on what a setting means.
//
// What cannot change the meaning is ignored: space around a value, an empty item, a byte order mark. What only a shell
// could interpret is refused. No error quotes a value or a path, which may be a misplaced secret.
package setting

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"unicode"

	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// maxFileBytes ends the reading of a path that names a device or a backup by mistake.
const maxFileBytes = 16 << 20

// Decode returns the text of r as UTF-8. The text is UTF-8 already, or UTF-16 with a byte order mark.
func Decode(r io.Reader) io.Reader {
	return transform.NewReader(r, encoding.BOMOverride(transform.Nop))
}

// ReadFile returns the decoded text of a file, which must not be empty.
func ReadFile(path string) (string, error) {
	var content []byte
	file, err := os.Open(path) //#nosec G304 G703 -- the operator chooses the file
	if err == nil {
		defer func() { _ = file.Close() }()
		content, err = io.ReadAll(io.LimitReader(Decode(file), maxFileBytes+1))
	}
	text := string(content)
	switch {
	case err != nil:
		return "", fmt.Errorf("%w: use the path of a readable file", errors.Unwrap(err))
	case len(text) > maxFileBytes || strings.Contains(text, "\x00"):
		return "", errors.New("the file exceeds 16 MiB, is binary, or has UTF-16 without a byte order mark at its " +
			"start: check the path, and save the file as UTF-8")
	case Trim(text) == "":
		return "", errors.New("the file is empty")
	}
	return text, nil
}

// Trim removes the space around a value. That includes a byte order mark, which "$(cat file)" puts into a variable,
// and "cat a b" into the middle of a file.
func Trim(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\uFEFF' })
}

// List returns the trimmed items of a list. Commas or line breaks separate them, and none is empty.
func List(text string) (items []string) {
	for item := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == '\n' || r == '\r' }) {
		if item = Trim(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// Variable returns a trimmed environment variable, and an error if it was written for a shell; see [Check].
func Variable(name string) (string, error) {
	value := Trim(os.Getenv(name))
	if literal := literals[name]; literal != nil {
		return value, Check(literal.ReplaceAllString(value, "x"))
	}
	return value, Check(value)
}

// literals has the parts of some variables that only look like a shell's syntax.
var literals = map[string]*regexp.Regexp{
	"NODE_NAME": inLabel, "APP_BUILD": inLabel, "AUTH_TOKEN": inToken, "CLUSTERKIT_TOKEN": inToken,
	"ROLES": inJSON, "CLIENT_LIMITS": inJSON, "TOTAL_CLIENT_LIMITS": inJSON,
}

// inLabel matches a number sign, inner quotes or an apostrophe in a name for people, such as: Server #1.
var inLabel = regexp.MustCompile(`#\d|\s"[^"$]*"|\s'[^'$]*'|s'$`)

// inToken matches the tilde with which a random token may start.
var inToken = regexp.MustCompile(`^~[^/]`)

// inJSON matches a document up to its first "${" or "$(". Its strings may have any other text, and ParseJSON reports
// the remaining slips better.
var inJSON = regexp.MustCompile(`^[\[{](?:[^$]|\$+[^${(])*`)

// leftovers has the syntax that a shell or a template interprets, but that "docker run --env-file", systemd or
// Kubernetes may pass on unchanged.
var leftovers = []struct {
	pattern *regexp.Regexp
	problem string
}{
	{regexp.MustCompile(`^#|\s(#|;|//)|;$`), "a comment, which only a shell removes: put that on a line of its own"},
	{regexp.MustCompile(`\$[{(\w$]|%[A-Za-z_]\w{2,}%|(^|/)%\w(/|$|\w%)|\{\{`),
		"a reference such as ${NAME}, which nothing has replaced: write the value itself"},
	{regexp.MustCompile("^['`“‘„«]|['`”’]$|" + `"|[/,\s]'.*'|\\ | \\$`),
		"quotes or escapes, which only a shell removes: write it without them"},
	{regexp.MustCompile(`^~`), "a ~, which only a shell replaces: write the full path"},
	{regexp.MustCompile(`^\s|\s$|\r/`), "space or a line break at one end: remove that"},
}

// Check returns an error if a value was written for a shell. Suppose that a file has DATA_DIR="/data", and Docker keeps
// the quotes. The node would store its data in a directory named " instead of the volume.
func Check(value string) error {
	for _, leftover := range leftovers {
		if leftover.pattern.MatchString(value) {
			return errors.New("the value has " + leftover.problem)
		}
	}
	return nil
}

// ParseJSON decodes a setting, and ignores the case of names. It refuses an unknown or repeated name, because a
// misspelled prefix would grant a whole table. The error has the line, and replaces the decoder's own, which could
// quote a token.
func ParseJSON[T any](text string) (value T, _ error) {
	err := json.Unmarshal([]byte(Trim(text)), &value, json.RejectUnknownMembers(true),
		json.MatchCaseInsensitiveNames(true), jsonv1.MatchCaseSensitiveDelimiter(true))
	errorAt := func(offset int64, problem string) error {
		lines := strings.Split(text[:strings.Index(text, Trim(text))+int(offset)], "\n")
		return fmt.Errorf("line %d, column %d: %s", len(lines), len([]rune(lines[len(lines)-1]))+1, problem)
	}
	syntax, isSyntax := errors.AsType[*jsontext.SyntacticError](err)
	meaning, isMeaning := errors.AsType[*json.SemanticError](err)
	switch {
	case isSyntax && errors.Is(err, jsontext.ErrDuplicateName):
		err = errorAt(syntax.ByteOffset, "this name is repeated in its object: keep one")
	case isSyntax:
		err = errorAt(syntax.ByteOffset, "the JSON is malformed: use UTF-8 and straight quotes, close each bracket, "+
			"and remove any comment or last comma")
	case isMeaning && errors.Is(err, json.ErrUnknownName):
		err = errorAt(meaning.ByteOffset, fmt.Sprintf("the field is unknown: use those of %v", meaning.GoType))
	case isMeaning:
		err = errorAt(meaning.ByteOffset, fmt.Sprintf("the value has the wrong type: use %v", meaning.GoType))
	}
	return value, err
}
