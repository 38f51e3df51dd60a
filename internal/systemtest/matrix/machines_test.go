package matrix

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/workload"
)

const (
	// tablesDir and machinesDir are the subdirectories of DataDir that have the logs and the states of the machines.
	tablesDir, machinesDir = "replica", "machines"
	// retainBytes is the lowest limit that a log may have. One command in four is that large, so a partition syncs and
	// trims every few calls, and a node that has missed a dozen copies a snapshot.
	retainBytes = 1 << 10
	tallyFile   = "tally.json"
	paddingFile = "padding"
	// checksumTimePerMiB makes the checksum of a large state slow in virtual time too.
	checksumTimePerMiB = 10 * time.Millisecond
)

// mark is what a tally knows about a key.
type mark struct {
	// Count is the number of the key's commands. No two calls have the same key, so it must be 1.
	Count int
	Index uint64
}

type tallyState struct {
	Last    uint64
	Version int
	// Padding is the size of paddingFile.
	Padding int64
	Marks   map[string]mark
}

func (s tallyState) write(dir string) error {
	encoded, err := json.Marshal(s)
	panicOn(err)
	if s.Padding > 0 {
		padding, err := os.OpenFile(filepath.Join(dir, paddingFile), os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		if err := errors.Join(padding.Truncate(s.Padding), padding.Close()); err != nil {
			return err
		}
	}
	path := filepath.Join(dir, tallyFile)
	return errors.Join(os.WriteFile(path+".new", encoded, 0o600), fsutil.Rename(path+".new", path))
}

// tally is a state machine in memory that counts the commands of each key. A command is only padding.
type tally struct {
	app       *machinesApp
	name, dir string
	// state changes under app.mu, because compareMachines also reads it on followers.
	state tallyState
}

func (m *tally) Applied() (uint64, error) { return m.state.Last, nil }

func (m *tally) Apply(command statemachine.Command[[]byte]) (int, error) {
	m.app.mu.Lock()
	defer m.app.mu.Unlock()
	if m.app.build.bug == cannotApply {
		return 0, errFaultyBuild
	}
	if command.Version != m.state.Version {
		m.app.t.Errorf("%s has version %d, and gets a command of version %d", m.dir, m.state.Version, command.Version)
	}
	count := m.state.Marks[command.Key].Count + 1
	if count > 1 || command.Index <= m.state.Last {
		m.app.t.Errorf("%s applies %s for time %d, as command %d after %d",
			m.dir, command.Key, count, command.Index, m.state.Last)
	}
	if m.app.build.bug == misapplies {
		command.Key = strings.ToUpper(command.Key)
	}
	m.state.Last = command.Index
	m.state.Marks[command.Key] = mark{Count: count, Index: command.Index}
	if m.app.build.negatesResults {
		return -count, nil
	}
	return count, nil
}

func (m *tally) Migrate(version int) error {
	m.app.mu.Lock()
	defer m.app.mu.Unlock()
	if m.app.build.bug == cannotMigrate && version == m.app.build.version {
		clear(m.state.Marks)
		return errors.Join(errFaultyBuild, m.state.write(m.dir))
	}
	if version != m.state.Version+1 {
		m.app.t.Errorf("%s migrates from version %d to %d", m.dir, m.state.Version, version)
	}
	m.state.Version = version
	return nil
}

func (m *tally) Snapshot() func(dir string) error {
	state := m.state
	state.Marks = maps.Clone(state.Marks)
	return func(dir string) error { return m.app.store(state, dir, time.Duration(m.app.saveTime.Load())) }
}

func (m *tally) Prune(keep func(key string) bool) error {
	m.app.mu.Lock()
	defer m.app.mu.Unlock()
	maps.DeleteFunc(m.state.Marks, func(key string, _ mark) bool { return !keep(key) })
	return nil
}

func (m *tally) Checksum() (uint64, error) {
	time.Sleep(time.Duration(m.state.Padding>>20) * checksumTimePerMiB)
	encoded, err := json.Marshal(m.state)
	return uint64(crc32.ChecksumIEEE(encoded)) + uint64(m.app.build.checksumVersion), err
}

func (m *tally) Close() error {
	m.app.mu.Lock()
	defer m.app.mu.Unlock()
	delete(m.app.open, m)
	return nil
}

func (m *tally) has(key string) bool { return m.state.Marks[key].Count > 0 }

// syncedTally writes its directory only in Sync. Every restart is therefore a power failure for it.
type syncedTally struct{ *tally }

func (m syncedTally) Sync() error { return m.app.store(m.state, m.dir, 0) }

// machinesApp is a feature with state machines. It has the same three releases as tablesApp.
type machinesApp struct {
	process
	entries *machineStore
	// archive is nil in the smaller release, and extra is nil except in the larger one.
	archive, extra *machineStore
	// saveTime is how long a snapshot takes, as a time.Duration.
	saveTime atomic.Int64
	// isStalled makes Sync and the save functions wait, and hasStalled means that one of them has.
	isStalled, hasStalled atomic.Bool

	mu   sync.Mutex
	open map[*tally]bool
}

func declareMemoryMachines(p process) app {
	return declareMachines(p, func(m *tally) *tally { return m })
}

func declareSyncedMachines(p process) app {
	return declareMachines(p, func(m *tally) syncedTally { return syncedTally{m} })
}

// anyTally is *tally or syncedTally.
type anyTally interface {
	statemachine.Machine[[]byte, int]
	statemachine.Checksummer
	statemachine.Migrator
	has(key string) bool
	keys() []string
}

func declareMachines[M anyTally](p process, wrap func(*tally) M) app {
	a := &machinesApp{process: p, open: make(map[*tally]bool)}
	a.saveTime.Store(int64(fastCopy))
	declare := func(name string) *machineStore {
		set := statemachine.New(p.node, name, func(dir string) (M, error) {
			m, err := a.openTally(name, dir)
			return wrap(m), err
		}, statemachine.WithRetainBytes(retainBytes), statemachine.WithVersion(p.build.version),
			statemachine.WithChecksumVersion(p.build.checksumVersion))
		keyOf := func(r *http.Request) string { return r.URL.Query().Get("key") }
		read := workload.Route(p.node, name, keyOf, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			err := set.Read(r.Context(), keyOf(r), func(m M) error {
				_, err := fmt.Fprint(w, m.has(keyOf(r)))
				return err
			})
			if checked(p.t, err) != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		}))
		list := statemachine.NewQuery(set, "list", listKeys[M])
		return &machineStore{t: p.t, proposer: &set.Proposer, read: read, list: list, upgrade: set.Upgrade}
	}
	a.entries = declare("entries")
	if p.release != smallerRelease {
		a.archive = declare("archive")
	}
	if p.release == largerRelease {
		a.extra = declare("extra")
	}
	return a
}

func (a *machinesApp) openTally(name, dir string) (*tally, error) {
	if a.build.bug == cannotOpen {
		return nil, errFaultyBuild
	}
	m := &tally{app: a, name: name, dir: dir, state: tallyState{Version: 1, Marks: make(map[string]mark)}}
	if name == "entries" {
		m.state.Padding = a.padding
	}
	encoded, err := os.ReadFile(filepath.Join(dir, tallyFile))
	if err == nil && a.build.bug != opensEmpty {
		err = json.Unmarshal(encoded, &m.state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if a.build.bug == opensLess || a.build.bug == erases {
		clear(m.state.Marks)
	}
	if a.build.bug == erases {
		if err := m.state.write(dir); err != nil {
			return nil, err
		}
	}
	if m.state.Version > a.build.version {
		a.t.Errorf("a build of version %d opens %s, which has version %d", a.build.version, dir, m.state.Version)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open[m] = true
	return m, nil
}

// store writes a state after a delay, and after the stall of the disk. It writes nothing if the node dies before that.
func (a *machinesApp) store(state tallyState, dir string, delay time.Duration) error {
	for ; delay > 0 || a.isStalled.Load(); delay -= fastCopy {
		a.hasStalled.Store(a.isStalled.Load())
		time.Sleep(fastCopy)
		if a.isKilled.Load() {
			return errors.New("the process was killed")
		}
	}
	if a.build.bug == savesLess {
		state.Marks = map[string]mark{}
	}
	return state.write(dir)
}

// call also sends a command to the archive, so that a canary which lacks that machine falls behind in it.
func (a *machinesApp) call(ctx context.Context, key string) error {
	var archiveErr error
	var archived sync.WaitGroup
	if a.archive != nil {
		archived.Go(func() { archiveErr = a.archive.call(ctx, key) })
	}
	err := a.entries.call(ctx, key)
	archived.Wait()
	if errors.Is(archiveErr, replica.ErrUnknownTable) { // The canary is the primary.
		return err
	}
	return errors.Join(err, withoutOutcome(archiveErr))
}

func (a *machinesApp) has(ctx context.Context, key string) (bool, error) {
	return a.entries.has(ctx, key)
}

func (a *machinesApp) fillLog(ctx context.Context, key string) error {
	_, err := a.entries.proposer.Propose(ctx, key, make([]byte, retainBytes))
	return err
}

func (a *machinesApp) extraStore() store { return a.extra }

// machineStore is one state machine. It reads through a route.
type machineStore struct {
	t        *testing.T
	proposer *statemachine.Proposer[[]byte, int]
	read     http.Handler
	list     *statemachine.Query[struct{}, []string]
	upgrade  func(context.Context) error
}

func (s *machineStore) call(ctx context.Context, key string) error {
	padding := []byte{0}
	if crc32.ChecksumIEEE([]byte(key))%4 == 0 {
		padding = make([]byte, retainBytes)
	}
	count, err := s.proposer.Propose(ctx, key, padding)
	if err == nil && count != 1 && count != -1 { // See machineBuild.negatesResults.
		return fmt.Errorf("the result of the only command for %s is %d", key, count)
	}
	return checked(s.t, err)
}

func (s *machineStore) has(ctx context.Context, key string) (bool, error) {
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptLimit)
		response, isComplete := post(attempt, s.read, "/?key="+key, "")
		cancel()
		if found, err := strconv.ParseBool(response.Body.String()); err == nil && isComplete {
			return found, nil
		}
		if !wakeup.Sleep(ctx, retryPause) {
			return false, fmt.Errorf("status %d: %s", response.Code, response.Body)
		}
	}
}

func (w *world) machines(node int) *machinesApp { return w.cluster.App(node).(*machinesApp) }

// compareMachines looks into the open machines of all nodes. Each key must be on exactly the replicas of its partition,
// from the same command. The cluster's own verification must then agree.
func compareMachines(w *world) {
	type entry struct{ machine, key string }
	w.await("the replicas of the machines are equal", callLimit, func() error {
		copies := make(map[entry]map[string]mark)
		for _, i := range w.cluster.Running() {
			a := w.machines(i)
			a.mu.Lock()
			for m := range a.open {
				for key, found := range m.state.Marks {
					if copies[entry{m.name, key}] == nil {
						copies[entry{m.name, key}] = make(map[string]mark)
					}
					copies[entry{m.name, key}][nodeID(i)] = found
				}
			}
			a.mu.Unlock()
		}
		node := w.cluster.Node(w.cluster.Running()[0])
		for e, got := range copies {
			p, err := node.GetPartition(e.key)
			if err != nil {
				return err
			}
			want := make(map[string]mark)
			for _, r := range p.Replicas {
				want[r.Node] = got[p.Primary]
			}
			if !maps.Equal(got, want) {
				return fmt.Errorf("%s of %s in %s has the copies %v, want %v", e.key, e.machine, p.ID, got, want)
			}
		}
		return nil
	})
	verifyTables(w)
}
