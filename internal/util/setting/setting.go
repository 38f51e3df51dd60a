// Package setting reads variables, lists and text files as people write them. The node, the client and the CLI share
// it, so that they agree on what a setting means.
//
// What cannot change the meaning is ignored: space around a value, an empty item, a byte order mark. What only a shell
// could interpret is refused. No error quotes a value, which may be a secret.
package setting

import (
	"errors"
	"io"
	"io/fs"
	"os"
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

// ReadFile returns the decoded text of a file. The error is an [fs.PathError], whose cause omits the path.
func ReadFile(path string) (string, error) {
	file, err := os.Open(path) //#nosec G304 G703 -- the operator chooses the file
	if err != nil {
		return "", err
	}
	defer func() { _ = file.Close() }()
	content, err := io.ReadAll(io.LimitReader(Decode(file), maxFileBytes+1))
	if text := string(content); len(text) > maxFileBytes || strings.Contains(text, "\x00") {
		return "", &fs.PathError{Op: "read", Path: path, Err: errNotText}
	}
	return string(content), err
}

var errNotText = errors.New("the file is binary, exceeds 16 MiB, or has UTF-16 without a byte order mark or after UTF-8")

// Trim removes the space around a value.
func Trim(text string) string { return strings.TrimFunc(text, isSpace) }

// List returns the items of a list. Commas and space separate them, and none is empty.
func List(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || isSpace(r) })
}

// isSpace includes the byte order mark, which "$(cat file)" puts into a variable, and "cat a b" into a file.
func isSpace(r rune) bool { return unicode.IsSpace(r) || r == '\uFEFF' }
