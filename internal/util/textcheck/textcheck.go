// Package textcheck keeps untrusted text harmless. It validates identifiers and free text before the cluster stores
// them in its Raft log. It escapes other text before a terminal shows it, so that the text cannot move the cursor,
// change colors or forge a line of output.
package textcheck

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxIDBytes is the maximum length of an identifier, such as a node ID, a cluster ID or a service name.
const MaxIDBytes = 64

// IsID reports whether s is a valid identifier: 1 to MaxIDBytes characters from A-Z a-z 0-9 . _ -, except "." and
// "..". Such an identifier is safe in a URL and in a file name.
func IsID(s string) bool {
	if s == "" || len(s) > MaxIDBytes || s == "." || s == ".." {
		return false
	}
	return !strings.ContainsFunc(s, func(c rune) bool { return !isIDRune(c) })
}

func isIDRune(c rune) bool {
	return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9') || strings.ContainsRune("._-", c)
}

// IsPrintable reports whether s has at most maxBytes bytes, is valid UTF-8, and contains only printable characters.
// Invalid UTF-8 would not survive JSON encoding.
func IsPrintable(s string, maxBytes int) bool {
	return len(s) <= maxBytes && utf8.ValidString(s) &&
		!strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}
