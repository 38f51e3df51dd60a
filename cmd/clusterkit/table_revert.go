package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/backup/revert"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// tableRevertCmd takes back listed changes. Package revert makes the decisions.
type tableRevertCmd struct {
	apiClient
	File string `arg:"" type:"existingfile" help:"File with lines of \"clusterkit table changes\", or - for standard input."`

	DryRun  bool `help:"Make all checks and report what would be reverted, but change nothing."`
	Partial bool `help:"Revert each change on its own, even if the rest of its transaction is not listed or must stay."`
	ByValue bool `help:"Also revert a row that has the listed new value from a later write, such as an earlier revert or a restore."`
}

// Help implements kong.HelpProvider.
func (*tableRevertCmd) Help() string {
	return "The command reads all lines before it changes anything, so their order does not matter. It takes back " +
		"the newest change first, and only where the row has had no later write. It brings back deleted rows with " +
		"the TTL that they had left, and removes created ones. It reverts a transaction whole or not at all. " +
		"It keeps a later write even if that was computed from a bad value, and brings back a deleted row even if " +
		"that was created and deleted again since. " +
		"It refuses state machines and tables of locks, and needs the same rights as a restore.\n\n" +
		`It prints the lines of the changes that it leaves, with the reason in the field "left", and then exits with ` +
		"status 3. If it is interrupted, run the same command again. That needs --by-value if thousands of the " +
		"transactions share a row. A deleted row leaves no trace, so a later run " +
		"brings back a row that the application has deleted again in the meantime."
}

// Run reverts the changes, and reports those that it leaves.
func (c *tableRevertCmd) Run(e *env) error {
	input, err := c.readInput(e)
	if err != nil {
		return err
	}
	client := c.batch()
	clusterID, err := client.PinCluster(e.ctx)
	if err != nil {
		return err
	}
	if other := input.OtherCluster(clusterID); other != "" && !c.ByValue {
		return fmt.Errorf("the changes are from cluster %s, and this is cluster %s: check --addr, "+
			"or pass --by-value if this cluster was restored from that one", other, clusterID)
	}
	if err := c.revert(e, client, input); err != nil {
		return err
	}
	return c.report(e, input.Changes)
}

func (c *tableRevertCmd) readInput(e *env) (_ *revert.Input, err error) {
	var text []byte
	switch {
	case c.File != "-":
		text, err = os.ReadFile(c.File)
	case e.interactive:
		err = errors.New(`standard input is a terminal: pipe in the lines of "clusterkit table changes", or give a file`)
	default:
		text, err = io.ReadAll(e.stdin)
	}
	if err != nil {
		return nil, err
	}
	return revert.Parse(text)
}

// revert sets the outcomes of the changes.
func (c *tableRevertCmd) revert(e *env, client *adminclient.Batch, input *revert.Input) error {
	progress := e.startProgress()
	defer progress.clear()
	read, written := 0, 0
	options := revert.Options{Partial: c.Partial, ByValue: c.ByValue, DryRun: c.DryRun, Now: e.now()}
	err := revert.Run(input, options, func(request *tablebackup.RevertRequest) (tablebackup.RevertResponse, error) {
		progress.update("read %s and wrote %s", formatKeyCount(read), formatKeyCount(written))
		read += len(request.Reads)
		for _, write := range request.Writes {
			written += len(write)
		}
		return backup.SendRevert(e.ctx, client, request)
	})
	switch {
	case err == nil:
		return nil
	case written == 0:
		return fmt.Errorf("%w\nNothing was changed", err)
	}
	return fmt.Errorf("%w\nThe revert is incomplete, but no transaction is half reverted: "+
		`run the same command again, and add --by-value if it then reports rows as "rewritten"`, err)
}

// report prints the lines of the changes that stay to standard output, and a summary to standard error.
func (c *tableRevertCmd) report(e *env, changes []*revert.Change) error {
	counts := make(map[revert.Outcome]int)
	left := 0
	lines := bufio.NewWriter(e.stdout)
	for _, change := range changes {
		counts[change.Outcome]++
		if change.Outcome.IsLeft() {
			left++
			_, _ = lines.Write(change.ReportLine()) // Flush returns the error.
		}
	}
	printErr := lines.Flush()

	reverted, leaves := "Reverted", "has left"
	if c.DryRun {
		reverted, leaves = "Dry run: nothing was changed. The command would revert", "would leave"
	}
	safePrintf(e.stderr, "%s %s of %s listed changes.\n",
		reverted, formatCount(counts[revert.Reverted]), formatCount(len(changes)))
	for _, outcome := range slices.Sorted(maps.Keys(counts)) {
		switch count := formatCount(counts[outcome]); {
		case outcome == revert.AlreadyReverted:
			safePrintf(e.stderr, "  %s already reverted.\n", count)
		case outcome == revert.Expired:
			safePrintf(e.stderr, "  %s expired: the old value has no time left, so the row stays absent.\n", count)
		case outcome.IsLeft():
			safePrintf(e.stderr, "  %s %s: %s.\n", count, outcome, outcome.Explain())
		}
	}
	if printErr != nil || left == 0 {
		return printErr
	}
	return exitError{code: exitIncomplete, error: fmt.Errorf(
		"the revert %s %s of the changes: standard output has their lines", leaves, formatCount(left))}
}
