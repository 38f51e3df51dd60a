package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/signal"
	"slices"
	"syscall"

	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/backup/revert"
)

// tableChangesCmd lists changes from an archive. It contacts no node.
type tableChangesCmd struct {
	Dir    string   `arg:"" help:"Directory of \"clusterkit backup --follow\"."`
	Tables []string `arg:"" name:"table" help:"Name of the table. Name all tables that share its transactions."`
	Since  timeFlag `required:"" placeholder:"TIME" help:"Start of the period: '10m ago', or a time with its zone such as 2027-01-04T14:03:00Z."`
	Until  timeFlag `placeholder:"TIME" help:"End of the period, or latest for the end of the archive. Default: now."`
}

// Help implements kong.HelpProvider.
func (*tableChangesCmd) Help() string {
	return "The command prints one line of JSON for each change, oldest first, with its time, key, old value and new " +
		`value. Filter the lines with grep or jq, and pass them to "clusterkit table revert". The field "transaction" ` +
		`names the write, and "changes" counts the rows that it has changed in all tables.` + "\n\n" +
		"If changes of these tables may be missing, the command lists the rest, names the times and the " +
		"partitions, and exits with status 3. It reads the full backup before the period, so the directory TMPDIR " +
		"needs room for the tables."
}

// Run prints the changes, and then the gaps.
func (c *tableChangesCmd) Run(e *env) error {
	index, err := openArchive(c.Dir)
	if err != nil {
		return err
	}
	period, err := c.period(e, index)
	if err != nil {
		return err
	}
	signal.Ignore(syscall.SIGPIPE) // A pipe into head would end the process before it has removed its temporary files.
	out := bufio.NewWriterSize(e.stdout, 64<<10)
	var formatter revert.Formatter
	trails := revert.NewTrails(index, c.Dir, c.Tables, period.From)
	defer trails.Close()
	unlisted := make(map[string]bool)
	gaps, err := backup.RowChanges(e.ctx, index, c.Tables, period, func(change archive.RowChange) error {
		for _, table := range change.TransactionTables {
			if !slices.Contains(c.Tables, table) {
				unlisted[table] = true
			}
		}
		trail, err := trails.Find(e.ctx, change)
		if err == nil {
			_, err = out.Write(formatter.FormatLine(change, trail))
		}
		return err
	})
	if err = cmp.Or(err, out.Flush()); errors.Is(err, syscall.EPIPE) {
		return errors.New("the list is incomplete, because the next command has closed the pipe")
	} else if err != nil && e.ctx.Err() != nil {
		return errors.New("the command was interrupted, so the list is incomplete: run it again")
	} else if err != nil {
		return err
	}
	if len(unlisted) > 0 {
		safePrintf(e.stderr,
			"Some of these transactions have also changed the tables %q. To revert them, list those too.\n",
			slices.Sorted(maps.Keys(unlisted)))
	}
	return reportGaps(e.stderr, gaps)
}

// reportGaps prints the gaps of a list of changes, and returns an error unless all are harmless.
func reportGaps(out io.Writer, gaps []archive.Gap) (err error) {
	for _, gap := range gaps {
		fault := "are all listed, but perhaps too late"
		if !gap.IsHarmless {
			fault = "may be missing, or listed too late"
			incomplete := errors.New("the list may be incomplete, because the archive has a gap")
			err = exitError{code: exitIncomplete, error: incomplete}
		}
		safePrintf(out, "Changes from %s to %s %s: %s. That affects %s.\n",
			archive.FormatTime(gap.From), archive.FormatTime(gap.To), fault, gap.Cause, gap.Describe())
	}
	return err
}

func (c *tableChangesCmd) period(e *env, index *archive.Index) (period archive.Period, err error) {
	now, latest := e.now(), index.End
	if period.From, err = c.Since.resolve(now, latest); err != nil {
		return period, err
	}
	if period.To = now; c.Until.isSet() {
		if period.To, err = c.Until.resolve(now, latest); err != nil {
			return period, err
		}
	}
	if period.To.Before(period.From) {
		return period, fmt.Errorf(
			"the period from %s to %s ends before it starts: check --since, --until and their zones",
			archive.FormatTime(period.From), archive.FormatTime(period.To))
	}
	if period.To.After(now) {
		period.To = now // No change can be missing from the future.
	}
	return period, nil
}
