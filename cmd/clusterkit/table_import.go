package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/skshohagmiah/clusterkit/internal/tableimport"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// tableImportCmd writes many keys. Package tableimport does the work.
type tableImportCmd struct {
	tableClient
	File      string `arg:"" optional:"" help:"File with JSON Lines, or - for standard input, which is the default."`
	Overwrite bool   `help:"Replace the value and the TTL of an existing key, as \"table put --replace\" does."`
}

// Help implements kong.HelpProvider.
func (*tableImportCmd) Help() string {
	return `Each line is an object of at most 8 MiB, such as {"key":"a","value":"b","ttl":"90s"}, or a line of ` +
		`"clusterkit table scan -o json". The node checks each value as for "table put". The value of a []byte is ` +
		"in base64. key_base64 and value_base64 give the exact bytes of a key, or of what \"table put --file\" " +
		"would read.\n\nA TTL counts from the import, and \"0\" means never. A line without one gets the table's " +
		"default. But a line of a scan, which has a revision, then never expires, like its original.\n\n" +
		"The lines take effect in their order, up to the first invalid one. A key that already has the same value " +
		"counts as done, so you can repeat the command, which also brings back keys that were deleted since. " +
		"A key with another value is left and printed, and the " +
		"exit status is 3. So the first of two lines with one key wins, or the last with --overwrite. The import " +
		"is not atomic."
}

// Run imports the lines, prints those that it leaves, and then a summary.
func (c *tableImportCmd) Run(e *env) error {
	switch {
	case c.Table == "":
		return errEmptyTableName
	case c.File == "" && e.interactive:
		return errors.New("standard input is a terminal: give a file, or pipe in JSON Lines")
	}
	input, closeInput, err := e.open(cmp.Or(c.File, "-"))
	if err != nil {
		return err
	}
	defer closeInput()
	send, err := tableimport.Connect(e.ctx, c.batch(), tablePath(c.Table), c.Overwrite)
	if err != nil {
		return fmt.Errorf("%w\nNothing was imported", err)
	}
	progress := e.startProgress()
	done, err := tableimport.Run(e.ctx, input, send, func(done tableimport.Progress, left []tableapi.LeftLine) error {
		defer progress.update("imported %s of %s lines", formatCount(done.Imported), formatCount(done.Lines))
		if len(left) > 0 {
			progress.clear()
		}
		return c.printLeft(e.stdout, left)
	})
	progress.clear()
	if err != nil {
		return fmt.Errorf("%w\n%s %s", err, describeImport(done), describeRest(done))
	}
	if c.wantsJSON() {
		err = printJSONLine(e.stdout, done)
	} else {
		safePrintf(e.stdout, "%s\n", describeImport(done))
	}
	if err != nil || done.Left == 0 {
		return err
	}
	err = fmt.Errorf("the import has left %s with another value: standard output names them", formatKeyCount(done.Left))
	if !c.Overwrite {
		err = fmt.Errorf("%w, and --overwrite replaces them", err)
	}
	return exitError{code: exitIncomplete, error: err}
}

func (c *tableImportCmd) printLeft(out io.Writer, lines []tableapi.LeftLine) error {
	var text bytes.Buffer
	for _, line := range lines {
		if c.wantsJSON() {
			_ = printJSONLine(&text, line) // It has only strings and numbers.
			continue
		}
		key := cmp.Or(string(line.KeyBase64), line.Key)
		safePrintf(&text, "line %d: left key %s: %s\n", line.Line, strconv.Quote(key),
			cmp.Or(line.Reason, "it has another value"))
	}
	_, err := text.WriteTo(out)
	return err
}

func describeImport(done tableimport.Progress) string {
	return fmt.Sprintf("Imported %s, found %s already there, and left %s with another value.",
		formatKeyCount(done.Imported), formatCount(done.Present), formatCount(done.Left))
}

// describeRest says what remains after an error. Line numbers have no separators, so that sed and tail take them.
func describeRest(done tableimport.Progress) string {
	rest := fmt.Sprintf("The input remains from line %d", done.Lines+1)
	if done.Uncertain > 0 {
		rest += fmt.Sprintf(", but some lines up to %d may be imported", done.Lines+done.Uncertain)
	}
	return rest + ". It is safe to repeat the command"
}
