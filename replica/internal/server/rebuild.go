package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/wal"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// SetAsideRetention is how long a damaged store stays on disk after its rebuild, so that an operator can take it.
	SetAsideRetention = 10 * time.Minute
	// setAsideCheckInterval is how often a node checks whether it still needs a damaged store.
	setAsideCheckInterval = time.Second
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
	return newServer(config)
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

// needsSetAsideStore reports whether a store that the node has set aside may hold the last copy of a key. Only a
// finished copy proves that the source was readable. The store may also hold partitions that have moved away.
func needsSetAsideStore(t *topology.Topology, nodeID string) bool {
	return slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
		own := p.Replica(nodeID)
		return (own != nil && own.Rebuilding) || p.Primary == "" || p.NoIntactReplica()
	})
}

// deleteSetAsideStores deletes the damaged stores once they have not been needed for SetAsideRetention.
// It does not wait that long on a full disk.
func (s *Server) deleteSetAsideStores() {
	first, latest := SetAsideDirs(s.config.Options.DataDir)
	if !mayExist(first) && !mayExist(latest) {
		return
	}
	host := s.config.Host
	lastNeeded := time.Now()
	loggedCompletion := false
	for wakeup.Sleep(s.ctx, setAsideCheckInterval) {
		t := host.Topology()
		self := t.Node(host.ID())
		isCurrent := self != nil && self.Incarnation == host.Incarnation() && host.HasQuorum()
		if !isCurrent || needsSetAsideStore(t, self.ID) {
			lastNeeded = time.Now()
			continue
		}
		if !loggedCompletion {
			loggedCompletion = true
			s.logger.Info("the table store is rebuilt", "set_aside", first, "deleted_in", SetAsideRetention.String())
		}
		if time.Since(lastNeeded) < SetAsideRetention && self.Impairment != topology.ImpairmentDiskFull {
			continue
		}
		if err := errors.Join(os.RemoveAll(latest), os.RemoveAll(first)); err != nil {
			s.logger.Warn("cannot delete the damaged table store; delete it manually", "error", err)
		} else {
			s.logger.Info("deleted the damaged table store", "dir", first)
		}
		return
	}
}
