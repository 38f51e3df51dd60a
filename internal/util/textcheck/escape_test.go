package textcheck

import "testing"

func TestEscape_EscapesNonPrintable(t *testing.T) {
	t.Parallel()
	for in, want := range map[string]string{
		"":                          "",
		"node-1 → node-2 \\ \"é\"":  "node-1 → node-2 \\ \"é\"",
		"a \x1b[31mred\x1b[0m word": `a \x1b[31mred\x1b[0m word`,
		"one\nnode-9\tactive\r":     `one\nnode-9\tactive\r`,
		"\u009b2J\u202e\x7f":        `\u009b2J\u202e\x7f`,
		"\x9b \xff":                 `\x9b \xff`,
	} {
		if got := Escape(in); got != want {
			t.Errorf("%q: got %q, want %q", in, got, want)
		}
	}
	if got, want := EscapeLines("a\x1b\nb\r"), "a\\x1b\nb\\r"; got != want {
		t.Errorf("Lines: got %q, want %q", got, want)
	}
}
