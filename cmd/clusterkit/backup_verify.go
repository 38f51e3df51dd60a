package main

import (
	"io"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// verifyBackupCmd verifies and describes a backup file or an archive. It contacts no node.
type verifyBackupCmd struct {
	File string `arg:"" help:"File written by \"clusterkit backup\", or - for standard input. It may be compressed with gzip. Or the directory of \"backup --follow\"."`
	outputFlags
}

// backupDocument is the output of "clusterkit verify-backup --json".
type backupDocument struct {
	ClusterID      string    `json:"cluster_id"`
	Created        time.Time `json:"created"`
	SHA256         string    `json:"sha256"`
	CustomDataKeys int       `json:"custom_data_keys"`
	OmitsOwnStore  bool      `json:"omits_own_store,omitempty"`
	// Store is set if the backup has a store of package store.
	Store *storeDocument `json:"store,omitempty"`
	// Tables includes the state machines.
	Tables []tablebackup.TableSummary `json:"tables"`
	// Restoring has the tables whose restore was unfinished when the backup ended.
	Restoring []string `json:"restoring,omitempty"`
	// Incomplete has the state machines that lack partitions.
	Incomplete []tablebackup.Gap `json:"incomplete,omitempty"`
}

type storeDocument struct {
	storebackup.Layout
	// Bytes is the size of what Save has written.
	Bytes int64 `json:"bytes"`
}

// Run reads the whole file, and prints its description if it is intact.
func (c *verifyBackupCmd) Run(e *env) error {
	if isDirectory(c.File) {
		return c.verifyArchive(e)
	}
	input, closeInput, err := e.openBackup(c.File)
	if err != nil {
		return err
	}
	defer closeInput()
	progress := &backupProgress{env: e}
	contents, err := backup.Verify(e.ctx, input, progress.show)
	progress.clear()
	if err != nil {
		return orInterrupted(e, err)
	}
	document := backupDocument{
		ClusterID: contents.Header.ClusterID, Created: contents.Header.Created, SHA256: contents.Checksum,
		CustomDataKeys: len(contents.Header.Data),
		OmitsOwnStore:  contents.Header.OmitsOwnStore,
		Tables:         contents.Tables.Tables(),
		Restoring:      contents.Tables.Restoring,
		Incomplete:     contents.Tables.Gaps,
	}
	if layout := contents.Header.Store; layout != nil {
		document.Store = &storeDocument{Layout: *layout, Bytes: contents.Store.Bytes()}
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, document)
	}
	return document.print(e.stdout, contents.DescribeRestoring())
}

func (d *backupDocument) print(out io.Writer, restoringNote string) error {
	created := d.Created.Format(time.RFC3339)
	if len(d.Incomplete) == 0 {
		safePrintf(out, "The backup is intact.\n")
	}
	for _, gap := range d.Incomplete {
		safePrintf(out, "The backup is undamaged, but incomplete: %s.\n", gap.String())
	}
	safePrintf(out, "cluster      %s\ncreated      %s\ncustom data  %d keys\n", d.ClusterID, created, d.CustomDataKeys)
	if d.Store != nil {
		safePrintf(out, "store        %s, with %s\n", formatBytes(d.Store.Bytes), d.Store.Layout.String())
	}
	if restoringNote != "" {
		safePrintf(out, "%s\n", restoringNote)
	}
	noteOwnStore(out, d.OmitsOwnStore)
	return printBackupTables(out, d.Tables)
}

// separateMachines divides the contents of a backup into the tables and the state machines.
func separateMachines(all []tablebackup.TableSummary) (tables, machines []tablebackup.TableSummary) {
	for _, t := range all {
		if t.Options.StateMachine {
			machines = append(machines, t)
		} else {
			tables = append(tables, t)
		}
	}
	return tables, machines
}

func printBackupTables(out io.Writer, all []tablebackup.TableSummary) error {
	tables, machines := separateMachines(all)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	if len(tables) > 0 {
		safePrintf(w, "\nTABLE\tCODEC\tKEYS\tSIZE\tTTL\tWALL CLOCK\tPRIMARY ONLY\n")
	}
	for _, t := range tables {
		safePrintf(w, "%s\t%s\t%d\t%s\t%v\t%t\t%t\n", t.Name, t.Format.Codec, t.Keys,
			formatBytes(t.Bytes), t.Options.TTL, t.Options.WallClockTTL, t.Options.PrimaryOnly)
	}
	if len(machines) > 0 {
		safePrintf(w, "\nSTATE MACHINE\tCODEC\tPARTITIONS\tSIZE\n")
	}
	for _, m := range machines {
		safePrintf(w, "%s\t%s\t%d\t%s\n", m.Name, m.Format.Codec, m.Partitions, formatBytes(m.Bytes))
	}
	return w.Flush()
}
