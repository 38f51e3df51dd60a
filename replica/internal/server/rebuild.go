package server

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
	"github.com/skshohagmiah/clusterkit/replica/internal/wal"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

const (
	// SetAsideRetention is how long a damaged store stays on disk after its rebuild, so that an operator can take it.
	SetAsideRetention = 10 * time.Minute
	// setAsideCheckInterval is how often a node checks whether it still needs a damaged store.
	setAsideCheckInterval = time.Second
	// sourceRetryInterval is the pause after a failed verification of the other nodes.
	sourceRetryInterval = 30 * time.Second
)

// SetAsideDirs returns the directories for damaged stores. A store that breaks during a rebuild may have less data
// than the first one, so it replaces only the latest one.
func SetAsideDirs(dataDir string) (first, latest string) {
	return Dir(dataDir) + ".damaged", Dir(dataDir) + ".damaged-again"
}

// isDamage reports whether an error of open means that stored data is lost. An empty store would not help with any
// other error, such as a missing permission, a full disk, a lock or a newer format.
func isDamage(err error) bool {
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, version.ErrIncompatible) || fsutil.IsDiskFull(err) {
		return false
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok && pathErr.Op == "read" && errors.Is(err, syscall.EIO) {
		return true // an unreadable sector
	}
	return errors.Is(err, kv.ErrDamaged) || errors.Is(err, wal.ErrDamaged) || errors.Is(err, wire.ErrMalformed)
}

// Rebuild is like Open, but sets the existing store aside and creates an empty one. The cluster must have accepted
// fsm.RebuildTables from this process.
//
// One rename moves the whole store. After a crash, Open finds the old store, an incomplete one or the new one. It
// reports damage for the first two, and the node asks the cluster again.
func Rebuild(config Config) (*Server, error) {
	dir := Dir(config.Options.DataDir)
	target, err := setAside(config.Options.DataDir)
	if err != nil {
		return nil, fmt.Errorf("set the damaged table store aside: %w: move the contents of %s elsewhere, "+
			"and start the node again", err, dir)
	}
	config.Options.Logger.Warn("rebuilding the table store from the other replicas", "dir", dir, "set_aside", target)
	s, err := newServer(config)
	if first, _ := SetAsideDirs(config.Options.DataDir); fsutil.IsDiskFull(err) && mayExist(first) {
		return nil, fmt.Errorf("%w; to make room, move %s to another disk", err, first)
	}
	return s, err
}

// setAside renames the store, and returns its new path. The path is empty if no file is left of the store.
func setAside(dataDir string) (string, error) {
	dir := Dir(dataDir)
	if found, err := hasFiles(dir); !found {
		return "", err
	}
	if _, err := os.Readlink(dir); err == nil {
		return "", errors.New("its directory is a symbolic link") // The new store would be on another disk.
	}
	storage.RemoveReserve(filepath.Join(dir, "data"))
	target, latest := SetAsideDirs(dataDir)
	if mayExist(target) {
		target = latest
		if err := os.RemoveAll(latest); err != nil {
			return "", err
		}
	}
	return target, fsutil.Rename(dir, target)
}

// hasFiles reports whether dir has other entries than those of a new file system.
func hasFiles(dir string) (bool, error) {
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return slices.ContainsFunc(files, func(file fs.DirEntry) bool { return file.Name() != "lost+found" }), err
}

func mayExist(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// setAsideBytes returns the current size of the damaged stores. An operator may move them away at any time.
func setAsideBytes(dataDir string) int64 {
	first, latest := SetAsideDirs(dataDir)
	return treeBytes(first) + treeBytes(latest)
}

// treeBytes returns the size of the files under dir. It omits those that it cannot examine, such as the files
// that a running node removes during the walk.
func treeBytes(dir string) int64 {
	var total int64
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error { // The callback never fails.
		if err == nil && info.Mode().IsRegular() {
			total += info.Size()
		}
		return nil
	})
	return total
}

// setAsideNeed states whether a store that the node has set aside may hold the last copy of a key.
type setAsideNeed int

const (
	// setAsideRequired means that a partition is offline or has no intact replica. That includes the partitions
	// of other nodes, which may have moved there.
	setAsideRequired setAsideNeed = iota
	// setAsideUnproven means that a copy is missing or unfinished, so its source may have undiscovered damage.
	setAsideUnproven
	// setAsideObsolete means that all copies have finished.
	setAsideObsolete
)

func needForSetAsideStore(t *topology.Topology, nodeID string) setAsideNeed {
	need := setAsideObsolete
	for _, p := range t.Partitions {
		if p.Primary == "" || p.NoIntactReplica() {
			return setAsideRequired
		}
		if awaitsCopy(t, p, nodeID) {
			need = setAsideUnproven
		}
	}
	return need
}

// awaitsCopy reports whether p may still lack the copy that replaces the node's old replica. Replica.Rebuilding alone
// does not tell, because the planner unassigns the replicas of a node that stays down or full.
func awaitsCopy(t *topology.Topology, p *topology.Partition, nodeID string) bool {
	own := p.Replica(nodeID)
	if own != nil && own.Rebuilding() {
		return true
	}
	inSync := own != nil && own.State == topology.ReplicaInSync
	return !inSync && t.ActiveInSync(p) < t.Config.ReplicationFactor
}

// currentSetAsideNeed is like needForSetAsideStore, but does not trust a topology that may be outdated.
func (s *Server) currentSetAsideNeed() setAsideNeed {
	host := s.config.Host
	t := host.Topology()
	if self := t.Node(host.ID()); self == nil || self.Incarnation != host.Incarnation() || !host.HasQuorum() {
		return setAsideRequired
	}
	return needForSetAsideStore(t, host.ID())
}

// deleteSetAsideStores deletes the damaged stores when that is safe.
func (s *Server) deleteSetAsideStores() {
	first, latest := SetAsideDirs(s.config.Options.DataDir)
	if (!mayExist(first) && !mayExist(latest)) || !s.awaitSetAsideDeletion(first) {
		return
	}
	if err := errors.Join(os.RemoveAll(latest), os.RemoveAll(first)); err != nil {
		s.logger.Warn("cannot delete the damaged table store; delete it manually", "error", err)
		return
	}
	s.logger.Info("deleted the damaged table store", "dir", first)
}

// awaitSetAsideDeletion waits until the damaged stores have been obsolete for SetAsideRetention. If the disk lacks
// room, it waits only for proof that the other nodes can read the data. It returns false if the server stops first.
func (s *Server) awaitSetAsideDeletion(dir string) bool {
	retention := cmp.Or(s.config.SetAsideRetention, SetAsideRetention)
	lastNeeded := time.Now()
	logCompletion := sync.OnceFunc(func() {
		s.logger.Info("the table store is rebuilt", "set_aside", dir, "deleted_in", retention.String())
	})
	for wakeup.Sleep(s.ctx, setAsideCheckInterval) {
		need := s.currentSetAsideNeed()
		lacksRoom := s.snapshotLackedRoom.Swap(false) || s.storage.Full()
		if need == setAsideObsolete {
			logCompletion()
			if lacksRoom || time.Since(lastNeeded) >= retention {
				return true
			}
			continue
		}
		if need == setAsideUnproven && lacksRoom {
			err := s.verifyRebuildSources()
			if err == nil {
				return true
			}
			s.logger.Warn("the rebuild has no room, and the damaged table store may hold the last copy of a key; "+
				"move it to another disk", "dir", dir, "error", err)
			wakeup.Sleep(s.ctx, sourceRetryInterval)
		}
		lastNeeded = time.Now()
	}
	return false
}

// verifyRebuildSources has the primary of each missing or unfinished copy read its replica from disk.
func (s *Server) verifyRebuildSources() error {
	host := s.config.Host
	t := host.Topology()
	for _, p := range t.Partitions {
		if !awaitsCopy(t, p, host.ID()) {
			continue
		}
		if err := s.config.VerifyPrimary(s.ctx, p.Index); err != nil {
			return fmt.Errorf("verify %s: %w", p.ID, err)
		}
	}
	if s.currentSetAsideNeed() == setAsideRequired {
		return errors.New("a partition is not known to have an intact replica")
	}
	return nil
}
