package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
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
	input := e.stdin
	if c.File != "-" {
		file, err := os.Open(c.File)
		if err != nil {
			return err
		}
		defer func() { _ = file.Close() }() // opened read-only
		input = file
	}
	backup, err := verifyBackup(e, input)
	if err != nil {
		return err
	}
	document := backupDocument{
		ClusterID: backup.header.ClusterID, Created: backup.header.Created, SHA256: backup.checksum,
		CustomDataKeys: len(backup.header.Data),
		OmitsOwnStore:  backup.header.OmitsOwnStore,
		Tables:         backup.tables.Tables(),
		Restoring:      backup.tables.Restoring,
		Incomplete:     backup.tables.Gaps,
	}
	if layout := backup.header.Store; layout != nil {
		document.Store = &storeDocument{Layout: *layout, Bytes: backup.store.Bytes()}
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, document)
	}
	return document.print(e.stdout)
}

func (d *backupDocument) print(out io.Writer) error {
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
	if len(d.Restoring) > 0 {
		safePrintf(out, "%s\n", describeRestoring(d.Restoring))
	}
	noteOwnStore(out, d.OmitsOwnStore)
	return printBackupTables(out, d.Tables)
}

// describeRestoring warns of a backup that was made during an unfinished restore of the given tables.
func describeRestoring(tables []string) string {
	return fmt.Sprintf("The cluster had an unfinished restore of the tables %q. The backup has them as they were "+
		"before that restore.", tables)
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

// verifiedBackup describes an intact backup file.
type verifiedBackup struct {
	header   backupHeader
	checksum string
	// bytes is the size of all chunks.
	bytes  int64
	tables *tablebackup.Summary
	store  storebackup.Summary
}

// verifyBackup reads a whole file. It checks the checksum, decodes every entry of the tables, and checks that the state
// machines have all their snapshots, and the store all its partitions.
func verifyBackup(e *env, file io.Reader) (*verifiedBackup, error) {
	backup := &verifiedBackup{tables: tablebackup.NewSummary()}
	progress := e.startProgress()
	defer progress.clear()
	var err, chunkErr error
	backup.header, backup.checksum, err = readBackup(file, func(chunk backupChunk) error {
		progress.update("verified %s", formatBytes(backup.bytes))
		chunkErr = cmp.Or(chunkErr, backup.add(chunk)) // A wrong checksum would explain that error better.
		return e.ctx.Err()
	})
	if err == nil && backup.header.OnlyPartitions != nil {
		return backup, errors.New("the file has only some partitions, and belongs to an archive: give its directory")
	}
	chunkErr = cmp.Or(chunkErr, backup.tables.CheckComplete(), backup.store.CheckComplete(backup.header.Store))
	if err == nil && chunkErr != nil {
		err = fmt.Errorf("%w: %w", errBackupUnsupported, chunkErr)
	}
	return backup, err
}

func (b *verifiedBackup) add(chunk backupChunk) error {
	b.bytes += int64(len(chunk.Data))
	if chunk.Store == storebackup.Name {
		piece, err := parsePiece(chunk)
		if err != nil {
			return err
		}
		return b.store.Add(piece)
	}
	if chunk.Store != topology.TableStore {
		return fmt.Errorf("it has data of the unknown store %q", chunk.Store)
	}
	tables, err := tablebackup.Parse(chunk.Data)
	if err != nil {
		return err
	}
	return b.tables.Add(tables)
}
