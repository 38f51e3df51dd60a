package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
)

// archiveDocument is the output of "clusterkit verify-backup DIR --json".
type archiveDocument struct {
	ClusterIDs []string         `json:"cluster_ids"`
	Periods    []archive.Period `json:"periods"`
	Gaps       []archive.Gap    `json:"gaps"`
	// Incomplete has the periods in which a state machine cannot be restored.
	Incomplete []archive.Period `json:"incomplete,omitempty"`
	// FullBackups gives the times of the settings, the custom data and the store.
	FullBackups []backup.FullBackup `json:"full_backups,omitempty"`
	// Damaged has an error for each damaged file.
	Damaged []string `json:"damaged,omitempty"`
}

// verifyArchive reads all files of an archive, and prints its periods. A recorded gap is no error, but a damaged or
// missing file is.
func (c *verifyBackupCmd) verifyArchive(e *env) error {
	index, err := archive.Open(c.File)
	if err != nil {
		return err
	}
	progress := e.startProgress()
	damage, err := index.Verify(e.ctx, func(name string) { progress.update("verifying %s", name) })
	progress.clear()
	if err != nil && e.ctx.Err() != nil {
		return errors.New("the command was interrupted before it had verified all files: run it again")
	} else if err != nil {
		return err
	}
	timeline := index.Timeline()
	document := archiveDocument{
		ClusterIDs: timeline.ClusterIDs, Periods: timeline.Periods, Gaps: timeline.Gaps,
		Incomplete: timeline.Incomplete,
	}
	if document.FullBackups, err = backup.FullBackups(index); err != nil {
		return err
	}
	for _, err := range damage {
		document.Damaged = append(document.Damaged, err.Error())
	}
	if c.wantsJSON() {
		err = printJSON(e.stdout, document)
	} else {
		err = document.print(e.stdout)
	}
	if err != nil || len(damage) > 0 {
		return errors.Join(append(damage, err)...)
	}
	latest, err := timeline.Latest()
	switch {
	case err != nil:
		return err
	case timeline.LacksFile:
		return errors.New("the archive lacks a file that one of its gaps names: copy it into the directory")
	case slices.ContainsFunc(timeline.Incomplete, func(p archive.Period) bool { return p.To.Equal(latest) }):
		return fmt.Errorf("%w: the latest moment lacks a state machine, which the archiver's log names; "+
			"repair that, and the archiver takes a new full backup within an hour", backup.ErrIncomplete)
	}
	return nil
}

func (d *archiveDocument) print(out io.Writer) error {
	if len(d.Periods) == 0 {
		return nil
	}
	safePrintf(out, "The archive is from cluster %s.\n\n", strings.Join(d.ClusterIDs, " and "))
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	safePrintf(w, "FROM\tTO\tSTATE\n")
	printRow := func(p archive.Period, state string) {
		safePrintf(w, "%s\t%s\t%s\n", archive.FormatTime(p.From), archive.FormatTime(p.To), state)
	}
	for i, period := range d.Periods {
		printRow(period.Rounded(), "can be restored")
		if i < len(d.Gaps) { // A gap follows each period, except perhaps the last.
			printRow(d.Gaps[i].Period, fmt.Sprintf("gap: %s (affects %s)", d.Gaps[i].Cause, d.Gaps[i].Describe()))
		}
	}
	for _, period := range d.Incomplete {
		printRow(period, "lacks a state machine, which could not take its snapshots")
	}
	err := w.Flush()
	printFullBackups(out, d.FullBackups)
	return err
}

// printFullBackups says which data a moment takes from an earlier time.
func printFullBackups(out io.Writer, all []backup.FullBackup) {
	if len(all) == 0 {
		return
	}
	safePrintf(out, "\nThe periods are those of the tables and state machines. The rest is only in the full backups:\n")
	for _, full := range all {
		contents := "the settings and the custom data"
		if full.HasStore {
			contents = "the settings, the custom data and the store"
		}
		safePrintf(out, "%s  %s\n", archive.FormatTime(full.Began), contents)
	}
	noteOwnStore(out, all[len(all)-1].OmitsOwnStore)
}
