// Package tableimport streams JSON Lines into a table, for "clusterkit table import".
//
// It only divides the input into batches of lines. The node parses them, because only it has the table's Go type.
//
// One batch is in flight at a time, and the node gives it the result of handling one line after the other. So the
// borders of the batches change nothing. Suppose that lines 3 and 90,000 have the same key: the first is imported, and
// the second finds the key. Likewise, all lines before an invalid one are done, and none after it.
//
// A batch may be sent again after any failure. A key that the first attempt has written then has the same value, so
// its line counts as present.
package tableimport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// Send makes a node import a batch of lines.
type Send func(ctx context.Context, lines []byte) (tableapi.ImportResult, error)

// Progress says how far an import has come.
type Progress struct {
	tableapi.ImportCounts
	// Lines is the number of lines at the start of the input that are done, including blank ones.
	Lines int `json:"lines"`
	// Uncertain is the number of the following lines that a failed request may have imported.
	Uncertain int `json:"-"`
}

// Report receives the progress after each batch, and the lines that the batch has left. Their numbers are those of the
// input. An error ends the import.
type Report func(Progress, []tableapi.LeftLine) error

// Run imports the input, and returns how far it has come, even after an error. It holds at most two batches and one
// line in memory. If it ends before the input does, a read of the input may still be in progress.
func Run(ctx context.Context, input io.Reader, send Send, report Report) (done Progress, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	batches := newBatcher(ctx, input)
	for {
		batch, err := batches.next(ctx)
		switch {
		case ctx.Err() != nil: // Ctrl-C also ends the writer of a pipe, so the end of the input proves nothing.
			return done, errInterrupted
		case err == io.EOF:
			return done, nil
		case err != nil:
			return done, fmt.Errorf("line %d: %w", done.Lines+1, err)
		}
		lines := bytes.Count(batch, lineBreak)
		result, err := send(ctx, batch)
		if err != nil {
			done.Uncertain = lines
			if ctx.Err() != nil {
				err = errInterrupted
			}
			return done, err
		}
		done.add(&result, lines)
		if err := report(done, result.LeftLines); err != nil {
			return done, err
		}
		if refused := result.Refused; refused != nil {
			return done, fmt.Errorf("line %d: %s", done.Lines+1, textcheck.Escape(refused.Message))
		}
	}
}

var errInterrupted = errors.New("the import was interrupted")

// add counts the result of a batch with the given number of lines. It gives the left lines their numbers in the input.
func (p *Progress) add(result *tableapi.ImportResult, lines int) {
	p.Imported += result.Imported
	p.Present += result.Present
	p.Left += result.Left
	for i := range result.LeftLines {
		result.LeftLines[i].Line += p.Lines
	}
	if result.Refused != nil {
		lines = result.Refused.Line - 1
	}
	p.Lines += lines
}
