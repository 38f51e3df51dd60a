package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/mattn/go-isatty"
)

const (
	// progressDelay keeps short operations silent.
	progressDelay = time.Second
	// A terminal shows one line that changes often. A log gets a new line each time, and therefore fewer.
	terminalProgressInterval = 200 * time.Millisecond
	logProgressInterval      = 5 * time.Second
)

// isTerminal reports whether w is a terminal.
func isTerminal(w io.Writer) bool {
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
