package main

import (
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/internal/util/sanitize"
)

// columnGap is the number of spaces between the columns of a table.
const columnGap = 2

// outputFlags select the output format of a command.
type outputFlags struct {
	Output string `short:"o" enum:"text,json" default:"text" help:"Output format: text or json."`
	JSON   bool   `name:"json" hidden:"" help:"Same as -o json."`
}

func (f outputFlags) wantsJSON() bool { return f.JSON || f.Output == "json" }

// safePrintf is like fmt.Fprintf, but sanitizes control characters in its arguments. They may
// come from a compromised or impersonated node, which must not be able to send escape sequences
// to the terminal. safePrintf ignores write errors, because there is nowhere to report them.
func safePrintf(w io.Writer, format string, args ...any) {
	for i, a := range args {
		switch a := a.(type) {
		case error:
			args[i] = sanitize.Lines(a.Error()) // keep the newlines between joined errors
		case fmt.Stringer:
			args[i] = sanitize.Text(a.String())
		default:
			if v := reflect.ValueOf(a); v.Kind() == reflect.String {
				args[i] = sanitize.Text(v.String())
			}
		}
	}
	_, _ = fmt.Fprintf(w, format, args...)
}

// printJSON prints v as indented JSON, and escapes all non-printable characters.
func printJSON(out io.Writer, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	_, err = out.Write(append(escapeJSON(b), '\n'))
	return err
}

// printJSONLine is like printJSON, but prints v on one line.
func printJSONLine(out io.Writer, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = out.Write(append(escapeJSON(b), '\n'))
	return err
}

// escapeJSON escapes the non-printable characters of a JSON document, except for its line breaks.
func escapeJSON(b []byte) []byte {
	text := make([]byte, 0, len(b)+1)
	for _, r := range string(b) {
		switch {
		case r == '\n' || strconv.IsPrint(r):
			text = utf8.AppendRune(text, r)
		case r > 0xffff: // JSON escapes such a rune as a UTF-16 surrogate pair
			high, low := utf16.EncodeRune(r)
			text = fmt.Appendf(text, `\u%04x\u%04x`, high, low)
		default:
			text = fmt.Appendf(text, `\u%04x`, r)
		}
	}
	return text
}
