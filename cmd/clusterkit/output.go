package main

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/mattn/go-isatty"

	"github.com/skshohagmiah/clusterkit/internal/util/interrupt"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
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
			args[i] = textcheck.EscapeLines(a.Error()) // keep the newlines between joined errors
		case fmt.Stringer:
			args[i] = textcheck.Escape(a.String())
		default:
			if v := reflect.ValueOf(a); v.Kind() == reflect.String {
				args[i] = textcheck.Escape(v.String())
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
	_, err = out.Write(append(appendEscapedJSON(nil, b), '\n'))
	return err
}

// printJSONLine is like printJSON, but prints v on one line.
func printJSONLine(out io.Writer, v any) error {
	line, err := appendJSONLine(nil, v)
	if err == nil {
		_, err = out.Write(line)
	}
	return err
}

// appendJSONLine appends what printJSONLine prints.
func appendJSONLine(b []byte, v any) ([]byte, error) {
	document, err := json.Marshal(v)
	if err != nil {
		return b, err
	}
	return append(appendEscapedJSON(b, document), '\n'), nil
}

// appendEscapedJSON appends a JSON document, and escapes its non-printable characters, except for line breaks.
func appendEscapedJSON(b, document []byte) []byte {
	for {
		plain := printableASCIILength(document)
		b = append(b, document[:plain]...)
		if plain == len(document) {
			return b
		}
		r, size := utf8.DecodeRune(document[plain:])
		document = document[plain+size:]
		switch {
		case r == '\n' || strconv.IsPrint(r):
			b = utf8.AppendRune(b, r)
		case r > 0xffff: // JSON escapes such a rune as a UTF-16 surrogate pair
			high, low := utf16.EncodeRune(r)
			b = fmt.Appendf(b, `\u%04x\u%04x`, high, low)
		default:
			b = fmt.Appendf(b, `\u%04x`, r)
		}
	}
}

// printableASCIILength returns the length of the longest prefix of text that has only the characters from ' ' to '~'.
func printableASCIILength(text []byte) int {
	const eachByte = 0x0101010101010101
	n := 0
	for ; n+8 <= len(text); n += 8 {
		// The first byte outside that range sets its high bit in one of the three terms.
		word := binary.LittleEndian.Uint64(text[n:])
		if (word|(word-' '*eachByte)|(word+eachByte))&(0x80*eachByte) != 0 {
			break
		}
	}
	for n < len(text) && text[n] >= ' ' && text[n] <= '~' {
		n++
	}
	return n
}

// formatCount returns a number that is not negative with thousands separators.
func formatCount[N int | int64](n N) string {
	text := strconv.FormatInt(int64(n), 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// formatKeyCount returns "1 key" or, for example, "1,200 keys".
func formatKeyCount(n int) string {
	if n == 1 {
		return "1 key"
	}
	return formatCount(n) + " keys"
}

// formatBytes returns a size in binary units, or "-" if it is negative, which means unknown.
func formatBytes(n int64) string {
	if n < 0 {
		return "-"
	}
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	const prefixes = "KMGTPE"
	size, prefix := float64(n)/1024, 0
	for size >= 1024 {
		size /= 1024
		prefix++
	}
	return fmt.Sprintf("%.1f %ciB", size, prefixes[prefix])
}

// about marks a formatted figure as an estimate.
func about(figure string) string { return "about " + figure }

// formatRate returns a rate per second. Only a low rate has a decimal.
func formatRate(perSecond float64) string {
	if perSecond > 0 && perSecond < 10 {
		return fmt.Sprintf("%.1f", perSecond)
	}
	return formatCount(int64(perSecond + 0.5))
}

// formatLatency returns a duration that is given in seconds, or "-" for 0, which means that there was no sample.
func formatLatency(seconds float64) string {
	switch {
	case seconds <= 0:
		return "-"
	case seconds < 0.01:
		return fmt.Sprintf("%.2f ms", seconds*1000)
	case seconds < 1:
		return fmt.Sprintf("%.0f ms", seconds*1000)
	}
	return fmt.Sprintf("%.1f s", seconds)
}

const (
	// progressDelay keeps short operations silent.
	progressDelay = time.Second
	// A terminal shows one line that changes often. A log gets a new line each time, and therefore fewer.
	terminalProgressInterval = 200 * time.Millisecond
	logProgressInterval      = 5 * time.Second
)

// isTerminal reports whether w is a terminal.
func isTerminal(w io.Writer) bool {
	switch wrapper := w.(type) {
	case replacingWriter:
		w = wrapper.w
	case *interrupt.File:
		w = wrapper.Unwrap()
	}
	file, ok := w.(*os.File)
	return ok && (isatty.IsTerminal(file.Fd()) || isatty.IsCygwinTerminal(file.Fd()))
}

// progressLine shows the progress of a long operation on standard error. It is not safe for concurrent use.
type progressLine struct {
	out      io.Writer
	terminal bool
	now      func() time.Time
	started  time.Time
	next     time.Time // the earliest time of the next output
	width    int       // the length of the line that the terminal shows
}

// startProgress returns the progress line of an operation that starts now. The caller must call clear before it
// prints anything else.
func (e *env) startProgress() *progressLine {
	now := e.now()
	return &progressLine{
		out: e.stderr, terminal: isTerminal(e.stderr), now: e.now, started: now, next: now.Add(progressDelay),
	}
}

// update shows a description of the work so far, unless the previous one is recent.
func (p *progressLine) update(format string, args ...any) {
	now := p.now()
	if now.Before(p.next) {
		return
	}
	text := fmt.Sprintf("%s in %s", fmt.Sprintf(format, args...), now.Sub(p.started).Round(time.Second))
	if !p.terminal {
		p.next = now.Add(logProgressInterval)
		safePrintf(p.out, "%s\n", text)
		return
	}
	p.next = now.Add(terminalProgressInterval)
	p.width = max(p.width, len(text))
	safePrintf(p.out, "\r%-*s", p.width, text)
}

// clear removes the line from a terminal.
func (p *progressLine) clear() {
	if p.width > 0 {
		safePrintf(p.out, "\r%s\r", strings.Repeat(" ", p.width))
		p.width = 0
	}
}
