package machine

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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

// version returns the version of the replica's state.
func (r *replica) version() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.Version()
}

// awaitsUpgradeLocked reports whether the state is older than the version in force.
func (r *replica) awaitsUpgradeLocked(t *topology.Topology) bool {
	return r.state.Version() < r.machine.versionIn(t)
}

// upgrade closes the instance, and gives its state a higher version. It returns errReplaced if it succeeds.
func (a *applier) upgrade(version int) error {
	if err := a.machine.checkVersion(version); err != nil {
		return err
	}
	a.neededVersion = version
	a.update(func() { a.phase, a.migratingSince = PhaseMigrating, time.Now() })
	if manifest := a.dir.Manifest(); a.last > manifest.Index || manifest.Previous != nil {
		if err := a.checkpointNow(); err != nil {
			return err
		}
	}
	a.close()
	header := a.dir.Manifest().Header
	header.Upgrades = version - 1
	var err error
	if a.machine.Migrates {
		err = migration{applier: a, target: header.State}.perform()
	} else {
		err = a.updateState(header)
	}
	if err != nil {
		return fmt.Errorf("its upgrade needs a fix and not a rollback, and the state is unchanged: %w", err)
	}
	a.manager.logger.Info("upgraded a state machine", a.logAttrs("version", version)...)
	return errReplaced
}

// migration replaces the closed state of an applier by a migrated copy, which target describes.
type migration struct {
	*applier
	target statedir.State
}

// perform changes the directory only in its last step.
func (m migration) perform() error {
	release, err := m.awaitSlot()
	if err != nil {
		return err
	}
	defer release()
	if m.workPath, err = m.copyState(m.dir.StatePath(), m.dir.Manifest().Header); err != nil {
		return err
	}
	if err := m.migrateCopy(); err != nil {
		return err
	}

	path, save := m.workPath, m.open.Sync
	if m.machine.Syncs {
		m.workPath = "" // It must outlast the instance.
	} else {
		if path, err = m.newTemp(); err != nil {
			return err
		}
		save = func() error { return m.open.Snapshot()(path) }
	}
	defer m.removeTemp(path)
	if err := m.call("saving the migrated state", save); err != nil {
		return err
	}
	m.close()

	header := statedir.Header{State: m.target, Limit: m.target.Index + 1}
	if !m.machine.Syncs {
		if header.Files, err = statedir.Scan(path); err != nil {
			return err
		}
	}
	err = m.call("checking the migrated state", func() error {
		_, err := m.tryOpen(path, &header)
		return err
	})
	if err := cmp.Or(err, statedir.Sync(path)); err != nil {
		return err
	}
	return m.commitState(path, header)
}

// migrateCopy opens the state in workPath, and calls Migrate for each step up to the target.
func (m migration) migrateCopy() error {
	err := m.call("open", func() error {
		opened, err := m.machine.Open(m.workPath)
		if err == nil {
			m.open = opened
		}
		return err
	})
	for next := m.dir.Manifest().Version() + 1; next <= m.target.Version() && err == nil; next++ {
		name := fmt.Sprintf("Migrate(%d)", next)
		err = m.call(name, func() error {
			m.beginStep(name, 0, migrationFactor*m.machine.ApplyTimeout)
			return guard.WithStack(guard.Isolate(func() error { return m.open.Migrate(next) }))
		})
	}
	return err
}

// awaitSlot waits until the node can afford another migration. A lack of room is an error only if no other
// migration is going to free some.
func (m migration) awaitSlot() (release func(), err error) {
	manager, size := m.manager, statedir.Size(m.dir.StatePath())
	needed := 2 * size // Migrate may rewrite all of the copy.
	for {
		select {
		case manager.saves <- struct{}{}:
		case <-m.ctx.Done():
			return nil, m.ctx.Err()
		}
		releaseSlot, total := manager.saves.releaser(), manager.migratingBytes.Add(needed)
		release = func() {
			manager.migratingBytes.Add(-needed)
			releaseSlot()
		}
		isAlone := total == needed
		if isAlone {
			total = m.machine.installedBytes(size) // Waiting frees nothing, so try with the least that can work.
		}
		if err = m.checkRoom(total); err == nil {
			return release, nil
		}
		release()
		if isAlone || !wakeup.Sleep(m.ctx, minFaultPause) {
			return nil, err
		}
	}
}
