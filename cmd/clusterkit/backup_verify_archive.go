package main

import (
	"errors"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/skshohagmiah/clusterkit/cmd/clusterkit/internal/archive"
)

// archiveDocument is the output of "clusterkit verify-backup DIR --json".
type archiveDocument struct {
	ClusterIDs []string         `json:"cluster_ids"`
	Periods    []archive.Period `json:"periods"`
	Gaps       []archive.Gap    `json:"gaps"`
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
	if err != nil {
		return err
	}
	timeline := index.Timeline()
	document := archiveDocument{ClusterIDs: timeline.ClusterIDs, Periods: timeline.Periods, Gaps: timeline.Gaps}
	for _, err := range damage {
		document.Damaged = append(document.Damaged, err.Error())
	}
	if c.wantsJSON() {
		err = printJSON(e.stdout, document)
	} else {
		err = document.print(e.stdout)
	}
	if _, noMoment := timeline.Latest(); err == nil && len(damage) == 0 {
		err = noMoment
	}
	if err == nil && len(damage) == 0 && timeline.LacksFile {
		err = errors.New("the archive lacks a file that one of its gaps names: copy it into the directory")
	}
	return errors.Join(append(damage, err)...)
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
			printRow(d.Gaps[i].Period, "gap: "+d.Gaps[i].Cause)
		}
	}
	return w.Flush()
}
