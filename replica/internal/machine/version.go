package machine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// Versions
//
// Suppose that an operator raises a machine to version 2, and that a partition's last command is 900:
//
//  1. The primary sees the version in the catalog, and refuses calls. It logs an upgrade when 900 is applied.
//  2. Each replica reaches that element, makes its state durable, and closes it.
//  3. It runs Migrate in a copy, and checks that the result opens. One write of the manifest then installs the copy
//     with its version. A failure before that leaves the state of step 2.
//  4. The primary serves calls again.
//
// Every element of the log has the version, and not only the upgrade. A replica therefore migrates before the first
// command of version 2, even if a loss has removed the upgrade.

const (
	// migrationFactor times the ApplyTimeout limits one call of Migrate, which is an hour by default.
	migrationFactor = 720
	// migrationReportDelay is how long a migration may delay calls before health reports it.
	migrationReportDelay = 2 * time.Second
)

// errNewerVersion means that only another build can continue.
var errNewerVersion = errors.New("this build is too old")

// versionIn returns the machine's version in force.
func (m *machine) versionIn(t *topology.Topology) int {
	if record := t.Table(m.record.Name); record != nil && m.isFor(record) {
		return record.Version
	}
	return m.record.Version
}

// checkVersion returns errNewerVersion if the program declares the machine, but does not support a version.
func (m *machine) checkVersion(version int) error {
	if !m.isDeclared() || version <= m.Version {
		return nil
	}
	return fmt.Errorf("%w: it supports version %d, and the machine has version %d: deploy a newer build",
		errNewerVersion, m.Version, version)
}

// refuseNewerVersion returns errNewerVersion if the build must neither open nor replace the state.
func (a *applier) refuseNewerVersion() error {
	version, manifest := a.machine.versionIn(a.manager.host.Topology()), a.dir.Manifest()
	if manifest == nil {
		return a.machine.checkVersion(version)
	}
	err := a.machine.checkVersion(max(version, manifest.Version()))
	if err != nil {
		_, _ = a.awaitFit(manifest.Index, manifest.Index, 0) // If the state fits, a newer build can copy it from here.
	}
	return err
}

// awaitsUpgradeLocked reports whether the state is older than the version in force.
func (r *replica) awaitsUpgradeLocked(t *topology.Topology) bool {
	return r.state.Version() < r.machine.versionIn(t)
}

// upgrade closes the instance, and gives its state a higher version. It returns errReopen if it succeeds.
func (a *applier) upgrade(version int) error {
	if err := a.machine.checkVersion(version); err != nil {
		return err
	}
	a.neededVersion = version
	a.update(func() { a.phase, a.migratingSince = PhaseMigrating, time.Now() })
	if manifest := a.dir.Manifest(); a.last > manifest.Index || manifest.Previous != nil {
		if err := a.checkpoints.take(); err != nil {
			return err
		}
	}
	a.close()
	var err error
	if a.machine.Migrates {
		err = a.migrate(version)
	} else {
		err = a.amendHeader(func(header *statedir.Header) { header.Upgrades = version - 1 })
	}
	if err != nil {
		return fmt.Errorf("its upgrade needs a fixed build, and the state is unchanged: %w", err)
	}
	a.manager.logger.Info("upgraded a state machine", a.logAttrs("version", version)...)
	return errReopen
}

// migrate replaces the closed state by a copy with a higher version. It changes the directory only in its last step.
func (a *applier) migrate(version int) error {
	release, err := a.manager.admitMigration(a.ctx, a.machine, statedir.Size(a.dir.StatePath()))
	if err != nil {
		return err
	}
	defer release()
	if err := a.migrateCopy(version); err != nil {
		return err
	}

	path, save := a.workPath, a.open.Sync
	if a.machine.Syncs {
		a.workPath = "" // It must outlast the instance.
	} else {
		if path, err = a.temps.create(); err != nil {
			return err
		}
		save = func() error { return a.open.Snapshot()(path) }
	}
	defer a.temps.remove(path)
	if err := a.call("saving the migrated state", save); err != nil {
		return err
	}
	a.close()

	header := statedir.Header{State: a.dir.Manifest().State}
	header.Upgrades, header.Limit = version-1, header.Index+1
	header.Checks.DoubtedAt = header.Index // Migrate may not be deterministic.
	if !a.machine.Syncs {
		if header.Files, err = statedir.Scan(path); err != nil {
			return err
		}
	}
	if err := a.call("checking the migrated state", func() error { return a.temps.verify(path, &header) }); err != nil {
		return err
	}
	return a.commitState(path, header)
}

// migrateCopy opens a copy of the state in workPath, and calls Migrate for each step up to a version.
func (a *applier) migrateCopy(version int) (err error) {
	header := a.dir.Manifest().Header
	if a.workPath, err = a.temps.copyState(a.dir.StatePath(), header); err != nil {
		return err
	}
	err = a.call("open", func() error {
		_, err := a.machine.openInto(&a.open, a.workPath, &header)
		return err
	})
	for next := header.Version() + 1; next <= version && err == nil; next++ {
		err = a.callWithin(migrationFactor*a.machine.ApplyTimeout, fmt.Sprintf("Migrate(%d)", next), func() error {
			return guard.WithStack(guard.Isolate(func() error { return a.open.Migrate(next) }))
		})
	}
	return err
}

// admitMigration waits until the node can afford to migrate a state of a size. A lack of room is an error only if no
// other migration is going to free some.
func (m *Manager) admitMigration(ctx context.Context, migrating *machine, size int64) (release func(), err error) {
	needed := 2 * size // Migrate may rewrite all of the copy.
	for {
		releaseSlot, err := m.saves.acquire(ctx)
		if err != nil {
			return nil, err
		}
		total := m.migratingBytes.Add(needed)
		release = func() {
			m.migratingBytes.Add(-needed)
			releaseSlot()
		}
		isAlone := total == needed
		if isAlone {
			total = migrating.installedBytes(size) // Waiting frees nothing, so try with the least that can work.
		}
		if err = m.checkRoom(total); err == nil {
			return release, nil
		}
		release()
		if isAlone || !wakeup.Sleep(ctx, minFaultPause) {
			return nil, err
		}
	}
}
