package main

import (
	"errors"
	"fmt"
	"maps"
	"os/signal"
	"slices"
	"syscall"

	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/backup/revert"
)

// tableRevertCmd takes back listed changes. Package revert makes the decisions.
type tableRevertCmd struct {
	apiClient
	File string `arg:"" type:"existingfile" help:"File with lines of \"clusterkit table changes\", or - for standard input."`

	DryRun     bool   `help:"Make all checks and report what would be reverted, but change nothing."`
	Partial    bool   `help:"Revert each change on its own, even if the rest of its transaction is not listed or must stay."`
	ByValue    bool   `help:"Also revert a row that has the listed new value from a later write, such as an earlier revert or a restore."`
	Unverified bool   `help:"Also bring back a deleted row if nothing shows whether it was written and deleted again since."`
	Archive    string `type:"existingdir" placeholder:"DIR" help:"Directory in which to look for later changes. Default: the one that the lines were listed from."`
}

// Help implements kong.HelpProvider.
func (*tableRevertCmd) Help() string {
	return "The command reads all lines before it changes anything, so their order does not matter, and the " +
		"directory TMPDIR needs room for them. It takes back the newest change first, and only where the row has " +
		"had no later write, even one that was computed from a bad value. It removes created rows, and brings back " +
		"deleted ones with the TTL that they had left. It reverts a transaction whole or not at all. " +
		"It refuses state machines and tables of locks, and needs the same rights as a restore.\n\n" +
		"A deleted row stays absent if it was written and deleted again since. The command looks for that in the " +
		"nodes' logs, and in the archive if those do not reach back to the time of the list. If neither can tell, it " +
		"needs --unverified. A delete of a row that was already absent is in no log, so it does not count.\n\n" +
		`It prints the lines of the changes that it leaves, with the reason in the field "left", and then exits with ` +
		"status 3. Repeating it is harmless. If it is interrupted, run the same command again. That needs --by-value " +
		"if thousands of the transactions share a row."
}

// Run reverts the changes, and reports those that it leaves.
func (c *tableRevertCmd) Run(e *env) error {
	signal.Ignore(syscall.SIGPIPE) // A pipe into head would end the process before it has removed its temporary files.
	progress := e.startProgress()
	defer progress.clear()
	input, err := c.readInput(e, func(lines int) { progress.update("read %s lines", formatCount(lines)) })
	if err != nil {
		return fmt.Errorf("%w\nNothing was changed", orInterrupted(e, err))
	}
	defer input.Close()
	total := formatCount(input.Len())
	result, err := backup.Revert(e.ctx, c.batch(), input, revert.Options{
		Partial: c.Partial, ByValue: c.ByValue, Unverified: c.Unverified, Archive: c.Archive, DryRun: c.DryRun,
		Now:      e.now(),
		Progress: func(decided int) { progress.update("finished %s of %s changes", formatCount(decided), total) },
	})
	switch progress.clear(); {
	case err == nil:
		return c.report(e, input, result)
	case !result.HasWritten:
		return fmt.Errorf("%w\nNothing was changed", orInterrupted(e, err))
	}
	return fmt.Errorf("%w\nUp to %s of the %s changes remain, but no transaction is half reverted: "+
		`run the same command again, and add --by-value if it then reports rows as "rewritten"`,
		orInterrupted(e, err), formatCount(input.Len()-result.Decided()), total)
}

func (c *tableRevertCmd) readInput(e *env, progress func(lines int)) (*revert.Input, error) {
	if c.File == "-" && e.interactive {
		return nil, errors.New(
			`standard input is a terminal: pipe in the lines of "clusterkit table changes", or give a file`)
	}
	file, closeFile, err := e.open(c.File)
	if err != nil {
		return nil, err
	}
	defer closeFile()
	return revert.Read(e.ctx, file, progress)
}

// report prints the lines of the changes that stay to standard output, and a summary to standard error.
func (c *tableRevertCmd) report(e *env, input *revert.Input, result revert.Result) error {
	printErr := input.WriteLeft(e.ctx, e.stdout)
	reverted, leaves := "Reverted", "has left"
	if c.DryRun {
		reverted, leaves = "Dry run: nothing was changed. The command would revert", "would leave"
	}
	safePrintf(e.stderr, "%s %s of %s listed changes.\n",
		reverted, formatCount(result.Counts[revert.Reverted]), formatCount(input.Len()))
	left := 0
	for _, outcome := range slices.Sorted(maps.Keys(result.Counts)) {
		switch count := formatCount(result.Counts[outcome]); {
		case outcome == revert.AlreadyReverted:
			safePrintf(e.stderr, "  %s already reverted.\n", count)
		case outcome == revert.Expired:
			safePrintf(e.stderr, "  %s expired: the old value has no time left, so the row stays absent.\n", count)
		case outcome.IsLeft():
			left += result.Counts[outcome]
			safePrintf(e.stderr, "  %s %s: %s.\n", count, outcome, outcome.Explain())
		}
	}
	if result.Counts[revert.Unverified] > 0 && result.Blindness != nil {
		safePrintf(e.stderr, "Rows are unverified because %v.\n", result.Blindness)
	}
	switch {
	case left == 0:
		return nil
	case printErr != nil:
		return fmt.Errorf("%w\nStandard output lacks some of the %s changes that the revert %s: "+
			"run the same command again to list them", orInterrupted(e, printErr), formatCount(left), leaves)
	}
	return exitError{code: exitIncomplete, error: fmt.Errorf(
		"the revert %s %s of the changes: standard output has their lines", leaves, formatCount(left))}
}

// orInterrupted returns err, unless that only follows from a signal.
func orInterrupted(e *env, err error) error {
	if e.ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}
