package machinetest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/ring"
)

// replays is the number of machines that repeat the first run. A loop over a map of two keys has another order in only
// one of eight runs, and 32 runs show that 98 times in 100.
const replays = 32

// checker is one call of Check. A position is a number of commands: a machine at position 2 has applied log[:2].
type checker[M statemachine.Machine[C, R], C, R any] struct {
	root         string
	open         func(string) (M, error)
	describe     func(M) (string, error)
	usesChecksum bool
	pause        time.Duration
	history      string
	commands     *codec.Typed[C]
	results      *codec.Typed[R]
	log          []statemachine.Command[[]byte]

	// wantResults has the first run's encoded result of each command, and wantStates its state at each position.
	wantResults [][]byte
	wantStates  []string
}

func (c *checker[M, C, R]) setCodecs(commands codec.Codec) (err error) {
	if c.commands, err = codec.For[C](commands); err != nil {
		return fmt.Errorf("the commands: %w", err)
	}
	if c.results, err = codec.For[R](nil); err != nil {
		return fmt.Errorf("the results: %w", err)
	}
	return nil
}

// run returns the first failure. Each check relies on those before it, so that the error names the right cause.
func (c *checker[M, C, R]) run() error {
	syncs := implements[M, statemachine.Syncer]()
	checks := []struct {
		name    string
		applies bool
		run     func() error
	}{
		{"the first run", true, func() error { return c.withNew(0, (*instance[M, C, R]).recordRest) }},
		{"determinism", true, c.checkDeterminism},
		{"a restore after each command", true, func() error { return c.checkEach((*instance[M, C, R]).restore) }},
		{"a restart after each command", syncs, func() error { return c.checkEach((*instance[M, C, R]).restart) }},
		{"Snapshot", true, c.checkSnapshots},
		{"Close without Sync", syncs, c.checkReopening},
		// A machine without Sync restarts from a snapshot, so nothing remains of its failed batch.
		{"the rollback of Batch", syncs && implements[M, statemachine.Batcher](), c.checkRollbacks},
		{"Prune", implements[M, statemachine.Pruner](), c.checkPrune},
		{"the history", c.history != "", c.checkHistory},
	}
	for _, check := range checks {
		if !check.applies {
			continue
		}
		if err := guard.Call(check.run); err != nil {
			return fmt.Errorf("%s: %w", check.name, guard.WithStack(err))
		}
	}
	return nil
}

// span is the commands between two positions.
type span struct{ from, to int }

// spans returns the commands of each version after its first, and the middle third of those. None includes a migration,
// because a node never migrates during a save or a batch.
func (c *checker[M, C, R]) spans() (spans []span) {
	for from := 1; from < len(c.log); from = c.endOfVersion(from) + 1 {
		to := c.endOfVersion(from)
		if third := (to - from) / 3; third > 0 {
			spans = append(spans, span{from + third, to - third})
		}
		if from < to {
			spans = append(spans, span{from, to})
		}
	}
	return spans
}

// checkDeterminism begins with the batches of the first run, to tell a dependence on batches from other ones.
func (c *checker[M, C, R]) checkDeterminism() error {
	time.Sleep(c.pause)
	random := rand.New(rand.NewPCG(1, 1)) // #nosec G404 -- The sizes of the batches must be reproducible.
	for replay := range replays {
		err := c.withNew(0, func(m *instance[M, C, R]) error {
			for m.position < len(c.log) {
				size := 1 + random.IntN(1+len(c.log)*replay/replays)
				if replay == replays-1 {
					size = len(c.log)
				}
				if err := m.advance(min(m.position+size, len(c.log))); err != nil {
					return err
				}
			}
			return nil
		})
		const advice = "Apply must not depend on the clock, random numbers, global variables or the order of a map"
		switch {
		case err != nil && replay > 0 && implements[M, statemachine.Batcher]():
			return fmt.Errorf("with other batches, %w\n%s, or on where a batch ends", err, advice)
		case err != nil:
			return fmt.Errorf("in a new machine, %w\n%s", err, advice)
		}
	}
	return nil
}

// checkEach gives each command to a machine that reopen has just opened. In the first run, one machine got them all.
func (c *checker[M, C, R]) checkEach(reopen func(*instance[M, C, R]) error) error {
	return c.withNew(0, func(m *instance[M, C, R]) error {
		for {
			if err := reopen(m); err != nil {
				return err
			}
			if err := m.checkState(); err != nil || m.position == len(c.log) {
				return err
			}
			if err := m.advance(m.position + 1); err != nil {
				return fmt.Errorf("%w\nApply must use only the stored state, and not the past of a connection", err)
			}
		}
	})
}

func (c *checker[M, C, R]) checkSnapshots() error {
	for _, s := range c.spans() {
		if err := c.checkSnapshot(s, false); err != nil {
			return fmt.Errorf("with commands between Snapshot and save: %w", err)
		}
		if err := c.checkSnapshot(s, true); err != nil {
			return fmt.Errorf("with commands while save runs: %w", err)
		}
	}
	return nil
}

// checkSnapshot calls Snapshot, and applies the commands of s: before save, or while it runs.
func (c *checker[M, C, R]) checkSnapshot(s span, isConcurrent bool) error {
	var saved []*snapshot
	err := c.withNew(s.from, func(m *instance[M, C, R]) error {
		saved = append(saved, &snapshot{save: m.machine.Snapshot()})
		var saving sync.WaitGroup
		defer saving.Wait()
		if isConcurrent {
			saved = append(saved, &snapshot{save: m.machine.Snapshot()})
			for _, one := range saved {
				saving.Go(func() { one.write(c.root) })
			}
		}
		if err := m.step(s.to); err != nil {
			return err
		}
		if !isConcurrent {
			saved[0].write(c.root)
		}
		saving.Wait()
		return m.advance(len(c.log))
	})
	if err != nil {
		return err
	}
	for _, one := range saved {
		dir, err := one.copy(c.root)
		if err == nil {
			err = c.checkResumes(dir, s.from, s.to)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// snapshot is a result of Machine.Snapshot. write sets the other fields.
type snapshot struct {
	save  func(dir string) error
	dir   string
	files []statedir.File
	err   error
}

func (s *snapshot) write(root string) {
	if s.dir, s.err = os.MkdirTemp(root, ""); s.err != nil {
		return
	}
	if s.err = guard.WithStack(guard.Isolate(func() error { return s.save(s.dir) })); s.err == nil {
		s.files, s.err = statedir.Scan(s.dir)
	}
}

// copy moves the files into a new directory, as if another node had received them.
func (s *snapshot) copy(root string) (string, error) {
	if s.err != nil {
		return "", fmt.Errorf("save: %w", s.err)
	}
	files, err := statedir.Scan(s.dir)
	if err != nil {
		return "", err
	}
	if !slices.Equal(files, s.files) {
		return "", errors.New("the files have changed after save returned: copy what the machine still writes to")
	}
	dir, err := os.MkdirTemp(root, "")
	if err != nil {
		return "", err
	}
	return dir, errors.Join(os.CopyFS(dir, os.DirFS(s.dir)), os.RemoveAll(s.dir))
}

// checkResumes opens a directory whose position must be between lowest and highest, and applies the remaining commands.
func (c *checker[M, C, R]) checkResumes(dir string, lowest, highest int) error {
	return c.with(dir, lowest, highest, func(m *instance[M, C, R]) error {
		if err := m.checkState(); err != nil {
			return fmt.Errorf("after open, %w\nThe state must have exactly the commands up to Applied", err)
		}
		if err := m.step(len(c.log)); err != nil {
			return fmt.Errorf("after open, %w", err)
		}
		return nil
	})
}

// checkReopening allows Close to lose the commands that follow the last Sync.
func (c *checker[M, C, R]) checkReopening() error {
	for _, s := range c.spans() {
		dir, err := c.syncThenClose(s.from, func(m *instance[M, C, R]) error { return m.advance(s.to) })
		if err == nil {
			err = c.checkResumes(dir, s.from, s.to)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// syncThenClose syncs a new machine at a position, calls use, closes the machine, and returns its directory.
func (c *checker[M, C, R]) syncThenClose(position int, use func(*instance[M, C, R]) error) (dir string, err error) {
	err = c.withNew(position, func(m *instance[M, C, R]) error {
		dir = m.dir
		if err := any(m.machine).(statemachine.Syncer).Sync(); err != nil {
			return fmt.Errorf("the call of Sync: %w", err)
		}
		return use(m)
	})
	return dir, err
}

var errInjected = errors.New("machinetest fails this batch on purpose")

// checkRollbacks does what a node does after a failed batch: it closes the machine, and opens the directory again.
func (c *checker[M, C, R]) checkRollbacks() error {
	for _, failure := range []struct {
		name string
		fail func() error
	}{
		{"an error", func() error { return errInjected }},
		{"a panic", func() error { panic(errInjected) }},
	} {
		for _, s := range c.spans() {
			dir, err := c.syncThenClose(s.from, func(m *instance[M, C, R]) error {
				_, _ = m.applyBatch(s.to, failure.fail) // Only what remains on disk matters.
				return nil
			})
			if err == nil {
				err = c.checkResumes(dir, s.from, s.from)
			}
			if err != nil {
				return fmt.Errorf("after %s in a batch: %w", failure.name, err)
			}
		}
	}
	return nil
}

// checkPrune checks both halves of a split, in each version.
func (c *checker[M, C, R]) checkPrune() error {
	for from := 1; from <= len(c.log); from = c.endOfVersion(from) + 1 {
		if err := c.checkPruneAt(from + 2*(c.endOfVersion(from)-from)/3); err != nil {
			return err
		}
	}
	return nil
}

func (c *checker[M, C, R]) checkPruneAt(position int) error {
	err := c.withNew(position, func(m *instance[M, C, R]) error {
		if err := m.prune(func(string) bool { return true }); err != nil {
			return err
		}
		if err := m.checkState(); err != nil {
			return err
		}
		return m.advance(len(c.log))
	})
	if err != nil {
		return fmt.Errorf("when it keeps every key, %w", err)
	}

	// Keys with the same hash tag stay together.
	isInFirstHalf := map[string]bool{}
	for _, command := range c.log {
		tag, _ := ring.HashTag(command.Key)
		if _, isKnown := isInFirstHalf[tag]; !isKnown {
			isInFirstHalf[tag] = len(isInFirstHalf)%2 == 0
		}
	}
	for _, half := range []bool{true, false} {
		err := c.checkHalf(position, func(key string) bool {
			tag, _ := ring.HashTag(key)
			return isInFirstHalf[tag] == half
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkHalf compares a machine that prunes once with one that opens its snapshot, and prunes again.
func (c *checker[M, C, R]) checkHalf(position int, keep func(key string) bool) error {
	// half is the first run of this half. Its log continues with only the commands of its own keys.
	half := *c
	half.log, half.wantResults = slices.Clone(c.log[:position]), slices.Clone(c.wantResults[:position])
	half.wantStates = slices.Clone(c.wantStates[:position])
	for _, command := range c.log[position:] {
		if keep(command.Key) {
			half.log = append(half.log, command)
		}
	}
	var saved snapshot
	err := c.withNew(position, func(m *instance[M, C, R]) error {
		if err := m.prune(keep); err != nil {
			return err
		}
		saved.save = m.machine.Snapshot()
		saved.write(c.root)
		m.checker = &half
		return m.recordRest()
	})
	if err != nil {
		return err
	}

	repeat := func(m *instance[M, C, R]) error {
		if err := m.prune(keep); err != nil {
			return err
		}
		if err := m.checkState(); err != nil {
			return err
		}
		return m.advance(len(half.log))
	}
	err = c.withNew(position, func(m *instance[M, C, R]) error {
		m.checker = &half
		return repeat(m)
	})
	if err != nil {
		return fmt.Errorf("it is not deterministic: %w", err)
	}
	dir, err := saved.copy(c.root)
	if err == nil {
		err = half.with(dir, position, position, repeat)
	}
	if err != nil {
		return fmt.Errorf("when it is repeated after a restart, %w", err)
	}
	return nil
}
