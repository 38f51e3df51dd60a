package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
)

// restoreCmd loads a backup into a cluster.
type restoreCmd struct {
	apiClient
	File string `arg:"" optional:"" help:"File written by \"clusterkit backup\", or - for standard input. It may be compressed with gzip. With --at, the directory of \"backup --follow\"."`

	At         timeFlag `placeholder:"TIME" help:"Restore this moment from a directory: '10m ago', '2d ago', a time with its zone such as 2027-01-04T14:03:00Z, or latest."`
	Table      []string `sep:"none" placeholder:"NAME" help:"Restore only this table or state machine, and no settings or other data. May be repeated."`
	As         string   `placeholder:"NAME" help:"Restore the table of --table under this name."`
	DryRun     bool     `help:"Make all checks and show what would be restored, but change nothing."`
	Overwrite  bool     `help:"Replace tables that have keys, state machines that have had commands and a store that has been in use, and overwrite custom data. They lose what is not in the backup."`
	Partial    bool     `help:"Also restore state machines that are incomplete in the backup. Their missing partitions start empty."`
	OlderStore bool     `help:"With --at, replace the store with that of the last full backup. It loses every write since."`
	ClusterID  string   `name:"cluster-id" placeholder:"ID" help:"Refuse to change any other cluster."`
	Discard    bool     `help:"Give up an interrupted restore, and free the space of its tables. A half-loaded store still needs a restore. Takes no file."`
}

// Help implements kong.HelpProvider.
func (*restoreCmd) Help() string {
	return "The command verifies the whole backup, including its tables and types, " +
		"before it writes anything. It loads the tables in hiding, and then publishes them together. " +
		"It creates missing tables, and refuses to replace one that has keys. The same holds for a state machine " +
		"that has had commands. A machine needs the backup's number of partitions, or a multiple of it if it has " +
		"a Prune method. Without --table, " +
		"it raises all fencing tokens, and skips settings that would weaken the cluster or block its writes. " +
		`If it is interrupted, run the command that "clusterkit status" shows, or pass --discard, which does not take ` +
		"back the settings and the custom data. Idempotency keys are not restored, so a retried call can take " +
		"effect again.\n\n" +
		"Without --table, it also replaces every partition of a store, through Load. That needs the backup's number " +
		"of partitions and its hash. The store refuses all calls until its replicas have the data. After an " +
		"interruption it does so until this or another backup has been restored, even with --discard. " +
		"A store needs --overwrite unless the cluster is new. The command cannot see imported rows.\n\n" +
		"A restored key gets the TTL that it had left in the backup, or keeps its deadline with WallClockTTL. " +
		"With --table, only the tokens of tables and locks rise above those of the backup. Exit status 3 means that " +
		"the command has skipped a state machine that is incomplete in the backup; see --partial.\n\n" +
		"With --at, the tables and state machines have no write that began after that time, by the archiver's clock, " +
		"and every write that was acknowledged 2 s before it. In those 2 s, it can have a write and lack an earlier " +
		"one of another partition. The settings and the custom data come from the last full backup. " +
		"So does a store, which therefore needs --older-store. A machine gets a snapshot and then its later " +
		"commands, so it needs exactly the archive's number of partitions. " +
		"The directory TMPDIR needs room for the backup and the changed rows."
}

// Run checks the backup against the cluster, restores it, and says what it has restored.
func (c *restoreCmd) Run(e *env) error {
	if c.Discard {
		return c.discard(e)
	}
	if c.File == "" {
		return errors.New("the backup is missing: give its file, or - for standard input")
	}
	progress := &backupProgress{env: e}
	defer progress.clear()
	options := backup.RestoreOptions{
		Tables: c.Table, As: c.As, Overwrite: c.Overwrite, Partial: c.Partial, OlderStore: c.OlderStore,
		Path: backup.RepeatablePath(c.File), ClusterID: c.ClusterID, Addr: c.addrFlag(),
		Now: e.now, Progress: progress.show,
	}
	var r *backup.Restoration
	var err error
	if c.At.isSet() || isDirectory(c.File) {
		r, err = c.prepareMoment(e, options)
	} else {
		input, closeInput, openErr := e.openBackup(c.File)
		if err = openErr; err == nil {
			defer closeInput()
			r, err = backup.Prepare(e.ctx, c.batch(), input, options)
		}
	}
	if progress.clear(); err != nil && e.ctx.Err() != nil {
		return errors.New("the restore was interrupted during its checks, so it has changed nothing")
	} else if err != nil {
		return err
	}
	defer r.Close()
	printFullBackupNote(e.stdout, r)
	if !c.DryRun {
		err = r.Run(e.ctx)
		if progress.clear(); err != nil {
			return err
		}
	}
	return c.report(e.stdout, r)
}

func (c *restoreCmd) prepareMoment(e *env, options backup.RestoreOptions) (*backup.Restoration, error) {
	if !c.At.isSet() {
		return nil, fmt.Errorf(`%s is a directory, so the moment is missing: pass --at '10m ago', --at latest, `+
			`or a time that "clusterkit verify-backup" lists`, c.File)
	}
	index, err := openArchive(c.File)
	if err != nil {
		return nil, err
	}
	at, err := c.At.resolve(e.now(), index.End)
	if err != nil {
		return nil, err
	}
	// A command that is killed must have said which moment it meant.
	safePrintf(e.stderr, "The moment is %s.\n", index.Resolve(at, c.Table).UTC().Format(time.RFC3339Nano))
	options.IsTimeRelative = c.At.absolute.IsZero()
	return backup.PrepareMoment(e.ctx, c.batch(), index, at, options)
}

// discard gives up the unfinished restore.
func (c *restoreCmd) discard(e *env) error {
	hasSelection := len(c.Table) > 0 || c.As != "" || c.At.isSet()
	if c.File != "" || hasSelection || c.DryRun || c.Overwrite || c.Partial || c.OlderStore {
		return errors.New("--discard gives up the one unfinished restore: give no file, and only --cluster-id")
	}
	result, err := backup.Discard(e.ctx, c.batch(), c.ClusterID)
	if result.Version != 0 {
		outcome := "had no unfinished restore"
		if result.WasUnfinished {
			outcome = "has no hidden tables any more"
		}
		safePrintf(e.stdout, "Done (topology version %d). Cluster %s %s.\n", result.Version, result.ClusterID, outcome)
	}
	return err
}

// report prints what a restore has done, or would do.
func (c *restoreCmd) report(out io.Writer, r *backup.Restoration) error {
	if c.DryRun {
		safePrintf(out, "Dry run: nothing was changed. The command would restore %s.\n", describeRestore(r))
		if c.Overwrite {
			safePrintf(out, "This replaces the current contents, which lose every write since %s.\n", restoredTime(r))
		}
	} else {
		safePrintf(out, "Done (topology version %d). Restored %s.\n", r.Result.Version, describeRestore(r))
	}
	noteOwnStore(out, r.Header.OmitsOwnStore)
	for _, note := range r.Notes {
		safePrintf(out, "%s\n", note)
	}
	if err := printBackupTables(out, r.Plan.Tables); err != nil || len(r.Plan.Skipped) == 0 {
		return err
	}
	return fmt.Errorf("%w: %v; the restore leaves such a machine alone: restore it from another backup, "+
		"or restore what this one has with --table and --partial", backup.ErrIncomplete, r.Plan.Skipped)
}

// describeRestore lists what a restore writes. Of a moment, it gives each part its own time.
func describeRestore(r *backup.Restoration) string {
	var fromFullBackup, items []string
	if r.IsFull() {
		fromFullBackup = []string{"the settings", fmt.Sprintf("%d keys of custom data", len(r.DataKeys))}
	}
	if r.HasStore() {
		fromFullBackup = append(fromFullBackup, "the store")
	}
	add := func(count int, noun string) {
		if count != 1 {
			noun += "s"
		}
		items = append(items, fmt.Sprint(count, " ", noun))
	}
	tables, machines := separateMachines(r.Plan.Tables)
	if len(tables) > 0 || (len(machines) == 0 && !r.HasStore()) {
		add(len(tables), "table")
	}
	if len(machines) > 0 {
		add(len(machines), "state machine")
	}
	source := " from cluster " + r.Header.ClusterID
	switch {
	case r.Moment == nil:
		return joinItems(append(fromFullBackup, items...)) + source
	case !r.IsFull():
		return joinItems(items) + source + " as of " + restoredTime(r)
	}
	older := " as of " + archive.FormatTime(r.Moment.FullBackup.Began)
	if len(items) == 0 {
		return joinItems(fromFullBackup) + source + older
	}
	return joinItems(items) + source + " as of " + restoredTime(r) + ", and " + joinItems(fromFullBackup) + older
}

// joinItems returns "a, b and c". It needs at least one item.
func joinItems(items []string) string {
	last := len(items) - 1
	if last == 0 {
		return items[0]
	}
	return strings.Join(items[:last], ", ") + " and " + items[last]
}

// restoredTime returns the time after which the restore has no write, for a message.
func restoredTime(r *backup.Restoration) string {
	if r.Moment == nil {
		return "the backup"
	}
	return archive.FormatTime(r.Moment.Time)
}

// printFullBackupNote says what the restore of a moment takes from an earlier time.
func printFullBackupNote(out io.Writer, r *backup.Restoration) {
	if r.Moment == nil || !r.IsFull() {
		return
	}
	began := archive.FormatTime(r.Moment.FullBackup.Began)
	safePrintf(out, "The settings and the custom data are from the full backup of %s.\n", began)
	if r.HasStore() {
		safePrintf(out, "The store is only in the full backups, so it loses every write since %s. "+
			"With --table, it stays as it is.\n", began)
	}
}
