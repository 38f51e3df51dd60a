package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// restoreCmd loads a backup into a cluster.
type restoreCmd struct {
	batchClient
	File string `arg:"" optional:"" help:"File written by \"clusterkit backup\", or - for standard input. It may be compressed with gzip. With --at, the directory of \"backup --follow\"."`

	At        timeFlag `placeholder:"TIME" help:"Restore this moment from a directory: '10m ago', a time with its zone such as 2027-01-04T14:03:00Z, or latest."`
	Table     []string `sep:"none" placeholder:"NAME" help:"Restore only this table or state machine, and no settings or other data. May be repeated."`
	As        string   `placeholder:"NAME" help:"Restore the table of --table under this name."`
	DryRun    bool     `help:"Make all checks and show what would be restored, but change nothing."`
	Overwrite bool     `help:"Replace tables that have keys, state machines that have had commands and a store that has been in use, and overwrite custom data. They lose what is not in the backup."`
	Partial   bool     `help:"Also restore state machines that are incomplete in the backup. Their missing partitions start empty."`
	Discard   bool     `help:"Give up an interrupted restore, and free the space of its tables. A half-loaded store still needs a restore. Takes no file."`
}

// Help implements kong.HelpProvider.
func (*restoreCmd) Help() string {
	return "The command verifies the whole backup, including its tables and types, " +
		"before it writes anything. It loads the tables in hiding, and then publishes them together. " +
		"It creates missing tables, and refuses to replace one that has keys. The same holds for a state machine " +
		"that has had commands. A machine needs the backup's number of partitions, or a multiple of it if it has " +
		"a Prune method. Without --table, " +
		"it raises all fencing tokens, and skips settings that would weaken the cluster or block its writes. " +
		"If it is interrupted, run the same command again, or pass --discard, which does not take back the settings " +
		"and the custom data. Idempotency keys are not restored, so a retried call can take effect again.\n\n" +
		"Without --table, it also replaces every partition of a store, through Load. That needs the backup's number " +
		"of partitions and its hash. The store refuses all calls until its replicas have the data. After an " +
		"interruption it does so until this or another backup has been restored, even with --discard. " +
		"A store needs --overwrite unless the cluster is new. The command cannot see imported rows.\n\n" +
		"A restored key gets the TTL that it had left in the backup, or keeps its deadline with WallClockTTL. " +
		"With --table, the fencing tokens do not rise above those of another cluster. Exit status 3 means that " +
		"the command has skipped a state machine that is incomplete in the backup; see --partial.\n\n" +
		"With --at, the tables and state machines have no write that began after that time, by the archiver's clock, " +
		"and every write that was acknowledged 2 s before it. In those 2 s, it can have a write and lack an earlier " +
		"one of another partition. The settings, the custom data and a store come from " +
		"the last full backup. A machine gets a snapshot and then its later commands, so it needs exactly the " +
		"archive's number of partitions. The directory TMPDIR needs room for the backup and the changed rows."
}

// Run verifies the backup. It then restores the settings, the metadata and the application data.
func (c *restoreCmd) Run(e *env) error {
	if c.Discard {
		return c.discard(e)
	}
	if c.File == "" {
		return errors.New("the backup is missing: give its file, or - for standard input")
	}
	if c.At.isSet() || isDirectory(c.File) {
		return c.restoreMoment(e)
	}
	if c.File == "-" {
		return c.restoreStream(e, e.stdin, nil)
	}
	file, err := os.Open(c.File)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // opened read-only
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return c.restoreStream(e, file, nil)
	}
	return c.restore(e, file, file, nil)
}

// discard gives up the unfinished restore.
func (c *restoreCmd) discard(e *env) error {
	if c.File != "" || len(c.Table) > 0 || c.As != "" || c.At.isSet() || c.DryRun || c.Overwrite || c.Partial {
		return errors.New("--discard gives up the one unfinished restore: give no file, and none of its flags")
	}
	var result operationResult
	if err := c.apiClient.post(e.ctx, "backup/discard", struct{}{}, &result); err != nil {
		return err
	}
	safePrintf(e.stdout, "Done (topology version %d). The cluster has no hidden tables any more.\n", result.Version)
	c.minVersion = result.Version
	var status httpjson.Status
	if err := c.get(e.ctx, "status", nil, &status); err != nil {
		return err
	}
	if status.Has(public.ProblemUnfinishedRestore) {
		return errors.New("the store may be half loaded, so it still refuses all calls: restore this or another backup")
	}
	return nil
}

// restoreStream copies r to a temporary file, because restore reads the backup several times.
func (c *restoreCmd) restoreStream(e *env, r io.Reader, moment *archive.Moment) error {
	file, err := os.CreateTemp("", "clusterkit-restore-")
	if err != nil {
		return archive.ExplainTemporaryFile(err)
	}
	defer func() {
		_ = file.Close()
		_ = os.Remove(file.Name())
	}()
	_ = os.Remove(file.Name()) // Where that works for an open file, a killed process leaves no copy.
	copied := &failureRecorder{Writer: file}
	err = c.restore(e, io.TeeReader(r, copied), file, moment)
	return cmp.Or(archive.ExplainTemporaryFile(copied.err), err) // The reader would blame the backup.
}

// failureRecorder remembers the first error of a writer.
type failureRecorder struct {
	io.Writer
	err error
}

func (w *failureRecorder) Write(b []byte) (int, error) {
	n, err := w.Writer.Write(b)
	w.err = cmp.Or(w.err, err)
	return n, err
}

// restore verifies the backup in first, checks it against the cluster, and then restores it from file. moment is nil
// unless the backup comes from an archive.
func (c *restoreCmd) restore(e *env, first io.Reader, file io.ReadSeeker, moment *archive.Moment) error {
	if _, err := c.pinCluster(e.ctx); err != nil {
		return err
	}
	backup, err := verifyBackup(e, first)
	if err != nil {
		return err
	}
	options := tablebackup.Options{
		BackupID: backup.checksum, BackupTime: backup.header.Created, Overwrite: c.Overwrite, Tables: c.Table, As: c.As,
		Partial: c.Partial,
	}
	r := restoration{restoreCmd: c, backup: backup, moment: moment, equalKeys: make(map[string]bool)}
	if moment != nil { // A second run may merge other bytes, because the archive has grown.
		options.BackupID = moment.ClusterID + archive.FormatTime(moment.Time)
	}
	if r.hasStore() {
		options.Source = topology.StoreSource(backup.header.Store.Partitions)
	}
	plan, err := backup.tables.Plan(options)
	if err != nil {
		return err
	}
	r.plan, c.headerTimeout = plan, importTimeout
	if restoring := backup.tables.Restoring; len(restoring) > 0 {
		r.notes = append(r.notes, describeRestoring(restoring))
	}
	if gaps := backup.tables.Gaps; c.Partial && len(gaps) > 0 {
		r.notes = append(r.notes, fmt.Sprintf("The backup is incomplete: %v. Missing partitions start empty.", gaps))
	}
	if err := r.check(e.ctx); err != nil {
		return err
	}
	r.printFullBackupNote(e.stdout)
	if c.DryRun {
		safePrintf(e.stdout, "Dry run: nothing was changed. The command would restore %s.\n", r.describe())
		if c.Overwrite {
			safePrintf(e.stdout, "This replaces the current contents, which lose every write since %s.\n", r.since())
		}
	} else {
		if err := r.write(e, file); err != nil {
			return r.explain(err)
		}
		safePrintf(e.stdout, "Done (topology version %d). Restored %s.\n", r.result.Version, r.describe())
	}
	noteOwnStore(e.stdout, backup.header.OmitsOwnStore)
	for _, note := range r.notes {
		safePrintf(e.stdout, "%s\n", note)
	}
	if err := printBackupTables(e.stdout, plan.Tables); err != nil || len(plan.Skipped) == 0 {
		return err
	}
	return fmt.Errorf("%w: %v; the restore leaves such a machine alone: restore it from another backup, "+
		"or restore what this one has with --table and --partial", errBackupIncomplete, plan.Skipped)
}

// restoration is the state of one restore.
type restoration struct {
	*restoreCmd
	backup *verifiedBackup
	// moment is nil unless the backup comes from an archive.
	moment *archive.Moment
	plan   *tablebackup.Plan
	// metadataKeys are the keys of the custom data, in the order of their writes.
	metadataKeys []string
	// equalKeys has those that already have the value of the backup. It is empty with --overwrite.
	equalKeys map[string]bool
	// result is that of the latest write.
	result operationResult
	// hasStoppedStore reports whether this run has made the store refuse calls.
	hasStoppedStore bool
	// notes tell the operator what the cluster does not take from the backup.
	notes []string
}

// isFull reports whether the restore includes the settings and the custom data.
func (r *restoration) isFull() bool { return len(r.Table) == 0 }

// explain adds to the error of write what the operator should do next.
func (r *restoration) explain(err error) error {
	switch {
	case !hasErrorCode(err, "conflict") && r.moment != nil:
		return fmt.Errorf("%w; the restore is incomplete: run the command again with --at %s", err, r.since())
	case !hasErrorCode(err, "conflict"):
		return fmt.Errorf("%w; the restore is incomplete: run the same command again", err)
	case r.hasStoppedStore:
		return fmt.Errorf("%w; the store refuses all calls until this or another backup has been restored", err)
	}
	return err // It says what has got in the way. The same command would fail again.
}

func (r *restoration) describe() string {
	var items []string
	if r.isFull() {
		items = append(items, "the settings", fmt.Sprintf("%d keys of custom data", len(r.metadataKeys)))
	}
	if r.hasStore() {
		items = append(items, "the store")
	}
	add := func(count int, noun string) {
		if count != 1 {
			noun += "s"
		}
		items = append(items, fmt.Sprint(count, " ", noun))
	}
	tables, machines := separateMachines(r.plan.Tables)
	if len(tables) > 0 || (len(machines) == 0 && !r.hasStore()) {
		add(len(tables), "table")
	}
	if len(machines) > 0 {
		add(len(machines), "state machine")
	}
	list := items[len(items)-1]
	if len(items) > 1 {
		list = strings.Join(items[:len(items)-1], ", ") + " and " + list
	}
	list += " from cluster " + r.backup.header.ClusterID
	if r.moment != nil {
		list += " as of " + r.since()
	}
	return list
}

// check asks the cluster whether it can take the backup. It writes nothing.
func (r *restoration) check(ctx context.Context) error {
	if r.isFull() {
		if err := r.checkStore(ctx); err != nil {
			return err
		}
	}
	if err := r.postTables(ctx, r.plan.Check()); err != nil {
		return err
	}
	if err := r.noteUnfinished(ctx); err != nil {
		return err
	}
	if err := r.compareOptions(ctx); err != nil || !r.isFull() {
		return err
	}
	return r.checkMetadata(ctx)
}

// noteUnfinished adds a note if the cluster has an unfinished restore. The node has checked that it is the same one.
func (r *restoration) noteUnfinished(ctx context.Context) error {
	if len(r.plan.Tables) == 0 && !r.hasStore() {
		return nil
	}
	var status httpjson.Status
	if err := r.get(ctx, "status", nil, &status); err != nil {
		return err
	}
	if status.Has(public.ProblemUnfinishedRestore) {
		r.notes = append(r.notes, "An earlier run of this restore was unfinished. A new run takes its place.")
	}
	return nil
}

// compareOptions adds a note for each existing table that has other options than in the backup.
func (r *restoration) compareOptions(ctx context.Context) error {
	if len(r.plan.Tables) == 0 {
		return nil
	}
	var report tableapi.TableReport
	if err := r.get(ctx, "tables", nil, &report); err != nil {
		return err
	}
	for _, kept := range report.Tables {
		differs := func(t tablebackup.TableSummary) bool {
			return t.Name == kept.Name && (t.Options.TTL.Seconds() != kept.TTLSeconds ||
				t.Options.PrimaryOnly != kept.PrimaryOnly || t.Options.WallClockTTL != kept.WallClockTTL)
		}
		if slices.ContainsFunc(r.plan.Tables, differs) {
			r.notes = append(r.notes, fmt.Sprintf("Table %q keeps its options, and the backup has those below. "+
				`Use "clusterkit table alter" to change them.`, kept.Name))
		}
	}
	return nil
}

// checkMetadata sets r.metadataKeys. It returns an error if they do not fit, or would replace other values.
func (r *restoration) checkMetadata(ctx context.Context) (err error) {
	var existing keyListing
	if err := r.get(ctx, "data", nil, &existing); err != nil {
		return err
	}
	if r.metadataKeys, err = planMetadata(r.backup.header, existing); err != nil || r.Overwrite {
		return err
	}
	for _, entry := range existing.Keys {
		if !slices.Contains(r.metadataKeys, entry.Key) {
			continue
		}
		value, err := r.getValue(ctx, entry.Key, entry.Version)
		if err != nil {
			return err
		}
		if !bytes.Equal(value, r.backup.header.Data[entry.Key]) {
			return fmt.Errorf("the custom data %q has another value in this cluster: pass --overwrite to replace it, "+
				"or restore only tables with --table", entry.Key)
		}
		r.equalKeys[entry.Key] = true
	}
	return nil
}

// postTables sends a request of the plan, unless the plan has no tables.
func (r *restoration) postTables(ctx context.Context, request *tablebackup.Chunk) error {
	if len(r.plan.Tables) == 0 {
		return nil
	}
	return r.post(ctx, "backup", map[string]any{"store": topology.TableStore, "data": request}, &r.result)
}

func (r *restoration) write(e *env, file io.ReadSeeker) error {
	if r.isFull() {
		if err := r.writeSettings(e.ctx); err != nil {
			return err
		}
	}
	// From here on, the cluster shows that the restore is unfinished.
	if err := r.begin(e.ctx); err != nil {
		return err
	}
	for _, key := range r.metadataKeys {
		if err := r.writeMetadata(e.ctx, key); err != nil {
			return fmt.Errorf("key %q: %w", key, err)
		}
	}
	if err := r.writeTables(e, file); err != nil {
		return err
	}
	if err := r.writeStore(e, file); err != nil {
		return err
	}
	if err := r.publishTables(e); err != nil {
		return err
	}
	_, err := r.postStore(e.ctx, storebackup.RestoreRequest{Step: storebackup.StepFinish})
	return err
}

// begin records the restore in the cluster. One record covers the tables and the store.
func (r *restoration) begin(ctx context.Context) (err error) {
	if len(r.plan.Tables) > 0 {
		err = r.postTables(ctx, r.plan.Begin())
	} else {
		_, err = r.postStore(ctx, storebackup.RestoreRequest{Step: storebackup.StepBegin})
	}
	if err == nil && r.hasStore() {
		r.hasStoppedStore, r.minVersion = true, r.result.Version
	}
	return err
}

func (r *restoration) publishTables(e *env) error {
	for {
		err := r.postTables(e.ctx, r.plan.Publish())
		if err == nil || !strings.Contains(err.Error(), tablebackup.StillOpening) {
			return err
		}
		safePrintf(e.stderr, "Waiting: %s.\n", tablebackup.StillOpening)
	}
}

func (r *restoration) writeTables(e *env, file io.ReadSeeker) error {
	if len(r.plan.Tables) == 0 {
		return nil
	}
	return r.readChunks(e, file, topology.TableStore, func(c backupChunk) error { return r.writeChunk(e.ctx, c) })
}

// readChunks reads the verified file again, and calls send for the chunks of one store.
func (r *restoration) readChunks(e *env, file io.ReadSeeker, store string, send func(backupChunk) error) error {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	progress := e.startProgress()
	defer progress.clear()
	var done int64
	_, checksum, err := readBackup(file, func(chunk backupChunk) error {
		total := max(r.backup.bytes, 1)
		progress.update("restored %s of %s (%d%%)", formatBytes(done), formatBytes(total), 100*done/total)
		done += int64(len(chunk.Data))
		if chunk.Store != store {
			return e.ctx.Err()
		}
		return cmp.Or(send(chunk), e.ctx.Err())
	})
	if err != nil {
		return err
	}
	if checksum != r.backup.checksum {
		return fmt.Errorf("%s has changed during the restore", r.File)
	}
	return nil
}

// writeSettings raises the fencing tokens, and restores the settings.
func (r *restoration) writeSettings(ctx context.Context) error {
	header := r.backup.header
	var begun struct {
		operationResult
		Settings api.SettingsDocument `json:"settings"`
	}
	request := map[string]any{"settings": header.Settings, "revision": header.Revision}
	if err := r.post(ctx, "backup/begin", request, &begun); err != nil {
		return err
	}
	r.result = begun.operationResult
	for _, note := range describeKeptSettings(begun.Settings.Settings(), header.Settings.Settings()) {
		r.notes = append(r.notes, note+` Use "clusterkit settings" to change it.`)
	}
	return nil
}

// writeMetadata restores one key of the custom data. Without --overwrite, it only creates the key, so that it keeps
// a value that an application has set since the check.
func (r *restoration) writeMetadata(ctx context.Context, key string) error {
	if r.equalKeys[key] {
		return nil
	}
	query := url.Values{"key": {key}}
	if !r.Overwrite {
		query.Set("if_version", "0")
	}
	err := r.retry(ctx, func(ctx context.Context) error {
		u := r.Addr.base.JoinPath("data")
		u.RawQuery = query.Encode()
		return r.postBytes(ctx, u, "application/octet-stream", r.backup.header.Data[key], &r.result)
	})
	if !hasErrorCode(err, "conflict") {
		return err
	}
	// An attempt whose response was lost may have created the key.
	if checkErr := r.checkMetadata(ctx); checkErr != nil || r.equalKeys[key] {
		return checkErr
	}
	return err
}

func (r *restoration) writeChunk(ctx context.Context, chunk backupChunk) error {
	exported, err := tablebackup.Parse(chunk.Data)
	if err != nil {
		return err
	}
	request, items, err := r.plan.Convert(exported)
	if err != nil || items == 0 {
		return err
	}
	return r.postTables(ctx, request)
}

// describeKeptSettings returns a sentence for each setting of the backup that the cluster has not taken.
func describeKeptSettings(cluster, backup topology.Settings) []string {
	backup = backup.Or(cluster)
	var notes []string
	compare := func(name string, kept, skipped any) {
		if kept != skipped {
			notes = append(notes, fmt.Sprintf("This cluster keeps %s %v, and the backup has %v.", name, kept, skipped))
		}
	}
	compare("replication-factor", cluster.ReplicationFactor, backup.ReplicationFactor)
	compare("min-in-sync-replicas", cluster.MinInSyncReplicas, backup.MinInSyncReplicas)
	compare("max-voters", cluster.MaxVoters, backup.MaxVoters)
	compare("heal-after", describeHealAfter(cluster), describeHealAfter(backup))
	return notes
}

// planMetadata returns the metadata keys to restore, or an error if they do not fit with the existing ones. Values
// that shrink come first, so that no intermediate state exceeds the limit.
func planMetadata(header backupHeader, existing keyListing) ([]string, error) {
	keys := sortedKeys(header.Data)
	sizes := make(map[string]int)
	for _, entry := range existing.Keys {
		sizes[entry.Key] = len(entry.Key) + entry.Bytes
	}
	growth := func(key string) int { return len(key) + len(header.Data[key]) - sizes[key] }
	slices.SortStableFunc(keys, func(a, b string) int { return cmp.Compare(growth(a), growth(b)) })

	for _, key := range keys {
		sizes[key] += growth(key)
	}
	total := 0
	for _, size := range sizes {
		total += size
	}
	if len(sizes) > topology.MaxDataKeys || total > topology.MaxDataBytes {
		return nil, fmt.Errorf("the custom data of the backup and of this cluster have %d keys and %d bytes, "+
			"and the limits are %d and %d: delete some keys of this cluster",
			len(sizes), total, topology.MaxDataKeys, topology.MaxDataBytes)
	}
	return keys, nil
}
