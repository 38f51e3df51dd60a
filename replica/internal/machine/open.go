package machine

import (
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// Records
//
// Suppose that the manifest records command 700, and that a new build has renamed the field that holds the index. Its
// machine opens at 0. The applier believes the record: it reports a fault and changes nothing, so a rollback recovers.
//
// An engine that has lost what it had synced looks the same. Its replica heals as after any fault, with the snapshot of
// another one. The faulty build cannot do that, because it does not open that snapshot at the right command either.

// misreportError says that a machine does not open at the command that its state should have.
func misreportError(last, recorded uint64) error {
	return fmt.Errorf("it opens at command %d, but was saved at %d: roll back the build, or fix what it saves: "+
		"it must include what Applied returns", last, recorded)
}

// checkApplied returns an error unless last can be the last command of a state with the given header.
func checkApplied(header *statedir.Header, last uint64) error {
	if last < header.Index || (header.Limit != 0 && last >= header.Limit) {
		return misreportError(last, header.Index)
	}
	return nil
}

// openInstance opens the current state of the directory. If a graceful stop has saved that and it is unusable,
// openInstance tries the checkpoint before it. The manifest stays as it is, because the fault may be in this build.
func (a *applier) openInstance() error {
	manifest := a.dir.Manifest()
	if manifest.Previous == nil {
		return a.openCheckpoint(manifest)
	}
	err := guard.Isolate(func() error { return a.openCheckpoint(manifest) })
	// An engine with Sync has only one directory. If it finds no index there, it may still find its data, and a replay
	// would apply every command twice.
	mayReplay := !a.machine.Syncs || (a.open != nil && a.last != 0 && a.last < manifest.Index)
	if err == nil || !mayReplay || a.ctx.Err() != nil || errors.Is(err, version.ErrIncompatible) {
		return err
	}
	a.manager.logger.Warn("a state machine cannot use the checkpoint of its last stop, and tries the previous one",
		a.logAttrs("error", err)...)
	a.close()
	return a.openCheckpoint(manifest.Previous)
}

// amendHeader changes the description of the current state.
func (a *applier) amendHeader(change func(*statedir.Header)) error {
	header := a.dir.Manifest().Header
	change(&header)
	return a.updateState(header)
}
