package textcheck

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// Escape replaces the non-printable characters in s with Go escape sequences. These include control
// characters, line breaks, tabs, bidirectional overrides and invalid UTF-8. Escape does not allocate
// for ordinary printable input.
func Escape(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return r == utf8.RuneError || !strconv.IsPrint(r) }) {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		// RuneError with size 1 is an invalid byte. With a larger size, it is a real U+FFFD in the input.
		if part := s[:size]; strconv.IsPrint(r) && (r != utf8.RuneError || size > 1) {
			b.WriteString(part)
		} else {
			quoted := strconv.Quote(part)
			b.WriteString(quoted[1 : len(quoted)-1]) // without the surrounding quotes
		}
		s = s[size:]
	}
	return b.String()
}

// EscapeLines is like Escape but keeps newlines. Use it for multi-line messages that embed untrusted text.
func EscapeLines(s string) string {
	lines := strings.Split(s, "\n")
	for i := range lines {
		lines[i] = Escape(lines[i])
	}
	return strings.Join(lines, "\n")
}

// EscapeError applies EscapeLines to the message of an error that may quote another node. The result is err,
// or wraps it.
func EscapeError(err error) error {
	if err == nil || EscapeLines(err.Error()) == err.Error() {
		return err
	}
	return escapedError{err}
}

type escapedError struct{ cause error }

func (e escapedError) Error() string { return EscapeLines(e.cause.Error()) }
func (e escapedError) Unwrap() error { return e.cause }
