package backup

// This file makes the checks of a restore. It changes nothing in the cluster.

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// RestoreOptions select what a restore writes.
type RestoreOptions struct {
	// Tables, unless it is empty, limits the restore to these tables and state machines. As renames the only one.
	Tables []string
	As     string
	// Overwrite replaces data that is in use.
	Overwrite bool
	// Partial includes the state machines that are incomplete in the backup.
	Partial bool
	// OlderStore lets the restore of a moment replace the store with that of the last full backup.
	OlderStore bool
	// IsTimeRelative means that the operator has named the moment in a way that may mean another one later.
	IsTimeRelative bool
	// Path is the RepeatablePath of the backup or the archive. It is for errors, and for the recorded command.
	Path string
	// ClusterID, unless it is empty, is the only cluster that the restore may change.
	ClusterID string
	// Addr, unless it is empty, is the --addr of the recorded command.
	Addr string
	// Now is the wall clock. Default: time.Now.
	Now      func() time.Time
	Progress Progress
}

// Restoration is a restore that has passed its checks. It is not safe for concurrent use.
type Restoration struct {
	*Contents
	// Moment is nil unless the backup comes from an archive.
	Moment *archive.Moment
	Plan   *tablebackup.Plan
	// DataKeys are the keys of the custom data, in the order of their writes.
	DataKeys []string
	// Notes tell the operator what the cluster does not take from the backup. Run may add some.
	Notes []string
	// Result is that of the latest write.
	Result adminclient.Result

	client  *adminclient.Batch
	options RestoreOptions
	// file has the backup, which a restore reads several times. temporary is the same file if it is a copy, or nil.
	file      io.ReadSeeker
	temporary *os.File
	// command completes the restore after an interruption. recordedCommand is empty if the cluster cannot record it.
	command, recordedCommand string
	// tokenTime is when the source had issued no token above Header.Revision.
	tokenTime time.Time
	// equalKeys has those of DataKeys that already have the value of the backup. It is empty with Overwrite.
	equalKeys map[string]bool
	// hasStoppedStore reports whether this run has made the store refuse calls.
	hasStoppedStore bool
}

// Prepare verifies a backup, and asks the cluster whether it can take it. It copies input to a temporary file, unless
// that is a regular file, which must then stay open. The caller must close the result.
func Prepare(
	ctx context.Context, client *adminclient.Batch, input io.Reader, options RestoreOptions,
) (*Restoration, error) {
	return prepare(ctx, client, input, nil, options)
}

func prepare(
	ctx context.Context, client *adminclient.Batch, input io.Reader, moment *archive.Moment, options RestoreOptions,
) (*Restoration, error) {
	err := pinCluster(ctx, client, options.ClusterID)
	if err != nil {
		return nil, err
	}
	options.ClusterID = client.ClusterID
	if options.Now == nil {
		options.Now = time.Now
	}
	r := &Restoration{
		Moment: moment, client: client, options: options, command: options.commandLine(moment),
		equalKeys: make(map[string]bool),
	}
	err = r.verify(ctx, input)
	if err == nil {
		err = r.makePlan()
	}
	if err == nil {
		client.HeaderTimeout = adminclient.ImportTimeout
		err = r.check(ctx)
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Close removes the temporary file.
func (r *Restoration) Close() {
	if r.temporary != nil {
		_ = r.temporary.Close()
		_ = os.Remove(r.temporary.Name())
	}
}

// IsFull reports whether the restore includes the settings and the custom data.
func (r *Restoration) IsFull() bool { return len(r.options.Tables) == 0 }

// verify sets r.Contents and r.file.
func (r *Restoration) verify(ctx context.Context, input io.Reader) (err error) {
	if file, ok := input.(*os.File); ok && canReadAgain(file) {
		r.file = file
		r.Contents, err = Verify(ctx, file, r.options.Progress)
		return err
	}
	if r.temporary, err = os.CreateTemp("", "clusterkit-restore-"); err != nil {
		return archive.ExplainTemporaryFile(err)
	}
	_ = os.Remove(r.temporary.Name()) // Where that works for an open file, a killed process leaves no copy.
	r.file = r.temporary
	copied := &failureRecorder{Writer: r.temporary}
	r.Contents, err = Verify(ctx, io.TeeReader(input, copied), r.options.Progress)
	return cmp.Or(archive.ExplainTemporaryFile(copied.err), err) // The reader would blame the backup.
}

// canReadAgain reports whether a file is a regular one, and is at its start.
func canReadAgain(file *os.File) bool {
	info, statErr := file.Stat()
	offset, seekErr := file.Seek(0, io.SeekCurrent)
	return statErr == nil && seekErr == nil && info.Mode().IsRegular() && offset == 0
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

// makePlan sets r.Plan.
func (r *Restoration) makePlan() (err error) {
	options := tablebackup.Options{
		BackupID: r.Checksum, BackupTime: r.Header.Created, Overwrite: r.options.Overwrite, Tables: r.options.Tables,
		As: r.options.As, Partial: r.options.Partial, Revision: r.Header.Revision,
	}
	r.tokenTime = r.Header.Created
	if r.Moment != nil { // A second run may merge other bytes, because the archive has grown.
		options.BackupID = r.Moment.ClusterID + archive.FormatTime(r.Moment.Time)
	}
	if r.HasStore() {
		options.Source = topology.StoreSource(r.Header.Store.Partitions)
	}
	if r.Plan, err = r.Tables.Plan(options); err != nil {
		return err
	}
	if note := r.DescribeRestoring(); note != "" {
		r.Notes = append(r.Notes, note)
	}
	if gaps := r.Tables.Gaps; r.options.Partial && len(gaps) > 0 {
		r.Notes = append(r.Notes, fmt.Sprintf("The backup is incomplete: %v. Missing partitions start empty.", gaps))
	}
	return nil
}

// check asks the cluster whether it can take the backup. It writes nothing.
func (r *Restoration) check(ctx context.Context) error {
	if r.IsFull() {
		if err := r.checkStore(ctx); err != nil {
			return err
		}
	}
	if err := r.postTables(ctx, r.Plan.Check()); err != nil {
		return err
	}
	if err := r.checkUnfinished(ctx); err != nil {
		return err
	}
	if err := r.compareOptions(ctx); err != nil || !r.IsFull() {
		return err
	}
	return r.checkMetadata(ctx)
}

// checkUnfinished sets r.recordedCommand, and adds a note if the cluster has an unfinished restore. The node has
// checked that it is the same one, except that any backup may follow one that has left a store half loaded.
func (r *Restoration) checkUnfinished(ctx context.Context) error {
	if len(r.Plan.Tables) == 0 && !r.HasStore() {
		return nil
	}
	var status httpjson.Status
	if err := r.client.Get(ctx, "status", nil, &status); err != nil {
		return err
	}
	canRecord := status.ClusterVersion >= topology.RestoreCommandVersion
	if canRecord && textcheck.IsPrintable(r.command, topology.MaxRestoreCommandBytes) {
		r.recordedCommand = r.command
	}
	for _, unfinished := range status.Find(public.ProblemUnfinishedRestore) {
		if r.HasStore() && r.options.IsTimeRelative && !strings.HasSuffix(unfinished.Advice, r.command) {
			return fmt.Errorf("a restore of the store is unfinished, and --at may mean another moment by now: "+
				"pass a time with a date; the status says: %s", unfinished.Advice)
		}
		r.Notes = append(r.Notes, "An earlier run of this restore was unfinished. A new run takes its place.")
	}
	return nil
}

// compareOptions adds a note for each existing table that has other options than in the backup.
func (r *Restoration) compareOptions(ctx context.Context) error {
	if len(r.Plan.Tables) == 0 {
		return nil
	}
	var report tableapi.TableReport
	if err := r.client.Get(ctx, "tables", nil, &report); err != nil {
		return err
	}
	for _, kept := range report.Tables {
		differs := func(t tablebackup.TableSummary) bool {
			return t.Name == kept.Name && (t.Options.TTL.Seconds() != kept.TTLSeconds ||
				t.Options.PrimaryOnly != kept.PrimaryOnly || t.Options.WallClockTTL != kept.WallClockTTL)
		}
		if slices.ContainsFunc(r.Plan.Tables, differs) {
			r.Notes = append(r.Notes, fmt.Sprintf("Table %q keeps its options, and the backup has those below. "+
				`Use "clusterkit table alter" to change them.`, kept.Name))
		}
	}
	return nil
}
