package machine

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

// Last copies
//
// Suppose that node-3 has the only current replica and is down, and that an operator promotes node-1. When node-3
// returns, its state may be all that is left of some commands. It copies node-1's state, but sets its own aside.
//
// The log may have been trimmed by then, so it cannot tell such a state from one that is merely old. Each manifest
// therefore counts the partition's losses that its state is known to have survived.

const (
	reasonLoss       = "the partition may have lost commands that this state has"
	reasonDifference = "it may differ from the state of another replica"
)

// setAside keeps the current state for an operator. The state remains the current one, and may be open. Whatever
// replaces or deletes it later, even after a restart, moves it away instead. A repetition keeps no second copy.
func (a *applier) setAside(reason string) error {
	if err := a.ctx.Err(); err != nil {
		return err
	}
	return a.dir.SetAside(reason)
}

// noteLosses records that the log still continues the open instance after the partition's latest loss.
func (a *applier) noteLosses() error {
	partition, state := a.partitionIn(a.manager.host.Topology()), a.dir.Manifest().State
	if partition.ID == "" || partition.Losses == state.Losses {
		return nil
	}
	p, err := a.log.readPage(state, a.last, a.last, 0)
	if err != nil || p.fit != fitContinues || !p.IsCurrent || p.epoch != partition.Epoch {
		return err
	}
	return a.amendHeader(func(header *statedir.Header) { header.Losses = partition.Losses })
}

// predatesLoss reports whether a directory has a state that is not known to have survived the latest loss in p.
func predatesLoss(dir *statedir.Dir, p *topology.Partition) bool {
	return dir.Manifest() != nil && dir.Manifest().Losses != p.Losses && statedir.Size(dir.StatePath()) > 0
}

// keepIfLastCopy sets the state aside if another replica's snapshot may lack some of its commands, or if the checks of
// that snapshot show that it may have applied them in another way.
func (a *applier) keepIfLastCopy(replacement verdict.Checks) error {
	own := a.durableState().Checks
	isLessCertain := replacement.Standing != verdict.Trusted && replacement.Standing != own.Standing
	if a.hasState() && (isLessCertain || replacement.Difference() != own.Difference()) {
		return a.setAside(reasonDifference)
	}
	p := a.manager.host.Topology().Partitions[a.partition]
	a.mu.Lock()
	hasLeftLog := !a.log.fits && max(a.state.Index, a.applied) > a.log.floor
	a.mu.Unlock()
	isFreshCopy := a.ahead.copiedIn == p.Epoch // A replica that copies again and again keeps only its own state.
	if isFreshCopy || (!hasLeftLog && !predatesLoss(a.dir, p)) {
		return nil
	}
	return a.setAside(reasonLoss)
}

// keepIfLastCopy sets aside the state of a replica that the node no longer has, if it differs or predates a loss.
func (m *Manager) keepIfLastCopy(path string, partition int) error {
	t := m.host.Topology()
	if partition >= len(t.Partitions) || wasDropped(t, filepath.Dir(path)) {
		return nil
	}
	dir, err := statedir.Open(path)
	switch p := t.Partitions[partition]; {
	case dir != nil && dir.Manifest() != nil && dir.Manifest().Checks.Differs():
		return dir.SetAside(reasonDifference)
	case p.Losses == 0:
		return nil
	case dir != nil && (dir.Manifest() == nil || predatesLoss(dir, p)):
		return dir.SetAside(reasonLoss)
	}
	return err
}

// findSetAside updates the warnings about the states that wait for an operator. They outlast a restore and a drop, so
// the start of a directory's name may be all that is left of the machine's name.
func (m *Manager) findSetAside() {
	var problems []topology.ServiceProblem
	root := Dir(m.config.Options.DataDir)
	dirs, _ := os.ReadDir(root) // tidy reports the error.
	for _, dir := range dirs {
		name, _, _ := strings.Cut(dir.Name(), "-")
		for _, g := range *m.registry.Load() {
			if filepath.Base(g.path) == dir.Name() {
				name = g.record.Name
			}
		}
		problem := topology.ServiceProblem{Kind: topology.ProblemMachineSetAside, Node: m.host.ID(), Machine: name}
		path := filepath.Join(root, dir.Name())
		if statedir.HasReason(path, reasonUncompared) {
			problem.Error = reasonUncompared
		}
		if (problem.Error != "" || statedir.HasSetAside(path)) && !slices.Contains(problems, problem) {
			problems = append(problems, problem)
		}
	}
	m.asideWarnings.Store(&problems)
}
