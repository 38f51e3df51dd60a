package main

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// backupCmd writes a backup to standard output, or an archive to a directory.
type backupCmd struct {
	apiClient
	Follow      string `placeholder:"DIR" help:"Keep running, and write a daily backup and each second's changes to this directory."`
	MetricsAddr string `placeholder:"HOST:PORT" help:"With --follow, serve /metrics for Prometheus at this address, without authentication."`

	WithoutOwnStore bool `help:"Exit with 0 although the backup lacks the data that the program keeps with its own hooks."`
}

// Help implements kong.HelpProvider.
func (*backupCmd) Help() string {
	return "The backup contains the cluster settings, a consistent snapshot of the replicated metadata " +
		"(CustomData), and the tables of package replica with their catalog. It has each partition at one moment, " +
		"across all tables, so it holds whole transactions. Different partitions are from different moments. " +
		"It also has a snapshot of each state machine in each partition, with every command from before the backup. " +
		"If a machine cannot take one, the backup has everything else, and the command exits with status 3. " +
		"Of a database behind package store, it has what Save writes on each primary, with every write from " +
		"before the backup. A store that only uses the hooks is not included, so the command then exits with " +
		"status 3 unless --without-own-store accepts that. Standard output must not be a terminal.\n\n" +
		"The backup fails without a quorum, while a partition is offline, or if a restore finishes during it. " +
		"With a store, it also fails during a restore of that, and if the partitions are split. " +
		"Without tables, a node that was just cut off can return old settings. " +
		"Ask a node that owns partitions. Each node needs room for two copies of one partition's state machine, " +
		"and for one partition of the store.\n\n" +
		"With --follow, the command reads the logs of all tables and state machines once a second, so that " +
		`"clusterkit restore --at" can go back to any moment. The settings, the metadata and a store are only in ` +
		"the daily backups. The cluster never waits for the command, and the command waits through an outage. If it " +
		"has missed changes, it logs a gap, and exports those partitions again. A split and a restore " +
		"start a new full backup. A file never changes unless its name ends in .open or " +
		".partial. The command deletes no file, " +
		"so delete those that are older than you need, but keep at least two days.\n\n" +
		`See also "clusterkit verify-backup" and "clusterkit restore".`
}

// Validate implements kong.Validatable.
func (c *backupCmd) Validate(parsed *kong.Context) error {
	isFollow := func(p *kong.Path) bool { return p.Flag != nil && p.Flag.Name == "follow" }
	if c.Follow == "" && (slices.ContainsFunc(parsed.Path, isFollow) || c.MetricsAddr != "") {
		return errors.New("the directory of the archive is missing: pass --follow DIR")
	}
	if c.Follow == "-" {
		return errors.New("an archive cannot go to standard output: give --follow a directory")
	}
	return checkLocal(c.Follow)
}

// Run writes a backup or an archive.
func (c *backupCmd) Run(e *env) error {
	if c.Follow != "" {
		dir, err := filepath.Abs(c.Follow)
		if err != nil {
			return err
		}
		return backup.Follow(e.ctx, c.connect(), backup.FollowOptions{
			Dir: dir, MetricsAddr: c.MetricsAddr, Now: e.now, Logger: slog.New(slog.NewTextHandler(e.stderr, nil)),
		})
	}
	if err := refuseTerminal(e.stdout); err != nil {
		return err
	}
	progress := &backupProgress{env: e}
	header, err := backup.Take(e.ctx, c.batch(), e.stdout, backup.TakeOptions{Now: e.now, Progress: progress.show})
	progress.clear()
	switch {
	case err != nil && e.ctx.Err() != nil:
		return errors.New("the backup was interrupted, so its output cannot be restored: back up again")
	case err != nil && !errors.Is(err, backup.ErrIncomplete):
		return err
	}
	noteOwnStore(e.stderr, header.OmitsOwnStore)
	if header.OmitsOwnStore && !c.WithoutOwnStore {
		err = errors.Join(err, fmt.Errorf("%w: it lacks the data that only the program's hooks know, and has "+
			"everything else: keep that data with package store, or pass --without-own-store", backup.ErrIncomplete))
	}
	return err
}

// noteOwnStore tells the operator if a backup omits the program's own store.
func noteOwnStore(out io.Writer, isOmitted bool) {
	if isOmitted {
		safePrintf(out, "The backup does not include the program's own store (it uses OnPartitionChange, "+
			"OnTransition or OnPosition). Back up and restore that store with its own tools.\n")
	}
}

// backupProgress shows the steps of package backup on standard error. The caller must call clear before it prints
// anything else.
type backupProgress struct {
	env *env
	// line belongs to step. It is nil between two steps.
	step backup.Step
	line *progressLine
}

// show is a backup.Progress.
func (p *backupProgress) show(step backup.Step, done, total int64) {
	if p.line == nil || step != p.step {
		p.clear()
		p.step, p.line = step, p.env.startProgress()
	}
	switch step {
	case backup.Exporting:
		p.line.update("exported %s", formatBytes(done))
	case backup.Verifying:
		p.line.update("verified %s", formatBytes(done))
	case backup.Restoring:
		p.line.update("restored %s of %s (%d%%)", formatBytes(done), formatBytes(total), 100*done/total)
	case backup.Copying:
		p.line.update("the followers have copied %d of %d partitions", done, total)
	case backup.Opening:
		safePrintf(p.env.stderr, "Waiting: %s.\n", tablebackup.StillOpening)
	}
}

func (p *backupProgress) clear() {
	if p.line != nil {
		p.line.clear()
		p.line = nil
	}
}
