package archive

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Whatever happens, each moment that the archive offers keeps the promise, and the archive reaches the present again.
func TestArchive_KeepsItsPromiseInRandomHistories(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		dir, err := os.MkdirTemp(parent, "")
		must(t, err)
		m := newModel(t, dir)
		defer func() { must(t, errors.Join(m.writer.Close(), os.RemoveAll(dir))) }()
		m.followFor(3)
		actions := m.actions()
		t.Repeat(actions)
		m.checkEnd(m.index())
		actions["recover"](t)
		m.pageEntries, m.hasSlowExports = 1000, false
		m.followFor(7)

		index := m.index()
		m.checkLatest(index)
		moment := func(period Period) time.Time {
			offset := rapid.Int64Range(0, int64(period.To.Sub(period.From))).Draw(t, "offset")
			return period.From.Add(time.Duration(offset))
		}
		tables := rapid.SampledFrom([][]string{nil, {modelTable}, {sideName}}).Draw(t, "tables")
		timeline := index.Timeline(tables...)
		if len(timeline.Periods) == 0 {
			return // The clock has shown all its times twice.
		}
		period := rapid.SampledFrom(timeline.Periods).Draw(t, "period")
		for _, at := range []time.Time{period.From, moment(period), period.To} {
			m.checkPromise(index, at, tables...)
		}
		if !slices.Contains(tables, sideName) {
			m.checkListing(index, period)
		}
		if whole := (Period{From: timeline.Periods[0].From, To: timeline.end}); len(m.settings) == 1 {
			m.checkListingWithGaps(index, Period{From: moment(whole), To: m.wallTime()})
			m.checkSideListing(index, whole)
		}
	})
}

// Without outages, a gap belongs to the table or the partition that has caused it.
func TestArchive_KeepsGapsToTheirTablesAndPartitions(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		dir, err := os.MkdirTemp(parent, "")
		must(t, err)
		m := newModel(t, dir)
		defer func() { must(t, errors.Join(m.writer.Close(), os.RemoveAll(dir))) }()
		m.followFor(3)
		whole := Period{From: m.wallTime()}
		actions := m.actions()
		for _, name := range []string{"fail", "promote", "slow round", "interrupt", "set the clock"} {
			delete(actions, name)
		}
		if rapid.Bool().Draw(t, "has sound partitions") {
			delete(actions, "trim")
			delete(actions, "lose writes")
		}
		t.Repeat(actions)
		m.pageEntries = 1000
		m.followFor(1)
		whole.To = m.writer.State().Decided

		index := m.index()
		gaps := m.checkListingWithGaps(index, whole)
		for _, gap := range append(gaps, index.Timeline(modelTable).Gaps...) {
			isSound := func(partition int) bool { return !m.partitions[partition].hadFault }
			if len(gap.Partitions) == 0 || len(gap.Tables) > 0 || slices.ContainsFunc(gap.Partitions, isSound) {
				t.Fatalf("the table %s has the gap %+v", modelTable, gap)
			}
		}
		m.checkSideListing(index, whole)
		if len(gaps) == 0 {
			offset := rapid.Int64Range(0, int64(whole.To.Sub(whole.From))).Draw(t, "offset")
			m.checkPromise(index, whole.From.Add(time.Duration(offset)), modelTable)
		}
	})
}

func TestArchive_NeedsNoBackupAfterADrop(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	m.dropOrCreateSide()
	m.writeSide(0)
	m.followFor(5)
	first := m.writer.State().Sources[0].File
	m.dropOrCreateSide()
	m.followFor(5)
	must(t, m.writer.Close())
	if sources := m.writer.State().Sources; len(sources) != 1 || sources[0].File != first {
		t.Errorf("got the sources %v, want only %s", sources, first)
	}
	index := m.index()
	timeline := index.Timeline()
	if gaps := timeline.Gaps; len(gaps) != 1 || gaps[0].Describe() != `table "side"` || len(timeline.Periods) != 2 {
		t.Fatalf("got the periods %v and the gaps %+v, want one gap for the table", timeline.Periods, gaps)
	}
	m.checkPromise(index, timeline.Periods[1].To)
}

func TestArchive_ListsAllChangesIfOnlyTheirTimesAreUncertain(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	m.followFor(5)
	before := m.wallTime()
	m.write(0)
	m.partitions[0].isDown = true
	m.pass(30 * time.Second)
	m.promote(0)
	m.followFor(1)
	must(t, m.writer.Close())
	index := m.index()
	gaps := m.checkListingWithGaps(index, Period{From: before, To: m.wallTime().Add(time.Second)})
	if len(gaps) != 1 || !gaps[0].IsHarmless || gaps[0].Describe() != topology.PartitionID(0) {
		t.Errorf("got the gaps %+v, want a harmless one for the partition", gaps)
	}
	// The time of the write follows this period.
	m.checkListingWithGaps(index, Period{From: before, To: before.Add(10 * time.Second)})
}

func TestArchive_ListsTheOtherPartitionsWhileOneIsDown(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	m.followFor(5)
	m.partitions[0].isDown = true
	since := m.wallTime().Add(time.Second / 2)
	m.followFor(10)
	must(t, m.writer.Close())
	index, listed := m.index(), 0
	gaps, err := index.RowChanges(t.Context(), []string{modelTable}, Period{From: since, To: m.wallTime()},
		modelReader(index), func(RowChange) error { listed++; return nil })
	if listed != 20 || len(gaps) != 1 || gaps[0].IsHarmless || err != nil {
		t.Errorf("got %d changes, the gaps %+v and the error %v; want 20 and a gap", listed, gaps, err)
	}
}

// A moment may lack MaxLoss of the writes, and "latest" may be MaxLoss before the last change, but not both.
func TestArchive_RefusesAnEndThatLacksTwiceTheLoss(t *testing.T) {
	t.Parallel()
	for _, hasLastWrite := range []bool{true, false} {
		m := newModel(t, t.TempDir())
		m.followFor(5)
		m.write(0)
		m.partitions[0].isDown = true
		m.pass(time.Second)
		start := m.wallTime()
		m.pass(800 * time.Millisecond)
		m.promote(0)
		if m.pass(time.Second); hasLastWrite {
			m.write(1)
		}
		round := m.nextRound(0)
		round.Start = start
		_, err := m.writer.Append(round)
		must(t, errors.Join(err, m.writer.Close()))
		index := m.index()
		m.checkEnd(index)
		m.checkPromise(index, start)
		if writes, err := m.restore(index, m.wallTime()); err == nil {
			t.Errorf("the present has the writes %v, but partition 0 has %d", writes, len(m.partitions[0].writeTimes))
		}
	}
}

func TestArchive_StopsReadingOnceItsContextIsDone(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	m.followFor(5)
	must(t, m.writer.Close())
	index := m.index()
	ctx, cancel := context.WithCancel(t.Context())
	err := index.ReadSource(ctx, m.writer.State().Sources[0], func(file io.Reader) error {
		cancel()
		if _, err := file.Read(make([]byte, 1)); err == nil {
			t.Error("a read has succeeded")
		}
		return io.ErrClosedPipe
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got the error %v from a source", err)
	}

	ctx, cancel = context.WithCancel(t.Context())
	listed := 0
	_, err = index.RowChanges(ctx, []string{modelTable}, index.Timeline().Periods[0], modelReader(index),
		func(RowChange) error { listed++; cancel(); return nil })
	if listed != 1 || !errors.Is(err, context.Canceled) {
		t.Errorf("got %d changes and the error %v, want one", listed, err)
	}
}

func TestArchive_OrdinaryEventsCauseNoGap(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(m *model){
		"a failover": func(m *model) {
			m.write(0)
			m.partitions[0].isDown = true
			m.pass(500 * time.Millisecond)
			m.promote(0)
		},
		"a long outage of an idle partition": func(m *model) {
			m.partitions[0].isDown = true
			m.followFor(30)
			m.promote(0)
			m.runRound(0)
		},
		"an absent archiver": func(m *model) {
			m.crash(10)
			for range 60 {
				m.pass(time.Second)
				m.write(0)
			}
		},
		"the daily backup": func(m *model) { m.pass(fullBackupInterval) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newModel(t, t.TempDir())
			m.followFor(5)
			event(m)
			m.followFor(5)
			must(t, m.writer.Close())
			index := m.index()
			timeline := index.Timeline()
			if len(timeline.Periods) != 1 || len(timeline.Gaps) > 0 {
				t.Fatalf("got the periods %v and the gaps %v", timeline.Periods, timeline.Gaps)
			}
			whole := timeline.Periods[0]
			m.checkPromise(index, whole.From.Add(whole.To.Sub(whole.From)/2))
			m.checkListing(index, whole)
		})
	}
}

// The partition's clock stands still in an outage, so the write could be from its start or from its end.
func TestArchive_RefusesOnlyTheOutageAfterAWriteThatItHadNotRead(t *testing.T) {
	t.Parallel()
	const outage = 30 * time.Second
	m := newModel(t, t.TempDir())
	m.followFor(5)
	m.write(0)
	m.partitions[0].isDown = true
	m.pass(outage)
	m.promote(0)
	m.followFor(5)
	must(t, m.writer.Close())
	index := m.index()
	gaps := index.Timeline().Gaps
	if len(gaps) != 1 || gaps[0].To.Sub(gaps[0].From) > outage {
		t.Fatalf("got the gaps %v, want one within the outage", gaps)
	}
	m.checkPromise(index, gaps[0].From)
	m.checkPromise(index, gaps[0].To)

	// The write seems to follow a bad deploy that began in the outage.
	sinceDeploy := Period{From: gaps[0].From.Add(time.Second), To: m.wallTime()}
	reported, err := index.RowChanges(t.Context(), []string{modelTable}, sinceDeploy, modelReader(index),
		func(RowChange) error { return nil })
	if len(reported) != 1 || err != nil {
		t.Errorf("the list of changes has the gaps %v and the error %v, want that gap", reported, err)
	}
}

// The files of the wrong year sort last forever, and no retention by age deletes them.
func TestArchive_ContinuesAfterItsClockWasAYearAhead(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	m := newModel(t, t.TempDir())
	for _, step := range []time.Duration{0, year, -year} {
		m.setClock(step)
		m.writer.opened = time.Time{}
		m.followFor(10)
	}
	rounds := m.writer.State().Rounds
	m.crash(0)
	if got := m.writer.State().Rounds; got != rounds {
		t.Errorf("the archiver continues after round %d, want %d", got, rounds)
	}
	m.followFor(2)
	must(t, m.writer.Close())
	m.checkLatest(m.index())
}

// To an archiver that starts, a clock that is ahead looks like an hour in which no client has written.
func TestArchive_RefusesTimesThatItsClockHasYetToShowAgain(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	for _, step := range []time.Duration{0, time.Hour, -time.Hour} {
		m.setClock(step)
		m.step = 0
		m.crash(0)
		m.runRound(0)
		m.followFor(5)
	}
	must(t, m.writer.Close())
	index := m.index()
	m.checkLatest(index)
	if writes, err := m.restore(index, m.wallTime().Add(time.Minute)); err == nil {
		t.Errorf("the next minute has the writes %v", writes)
	}
}

func TestArchive_EndsInAGapIfItHasWritesAfterItsLastMoment(t *testing.T) {
	t.Parallel()
	for _, down := range [][]int{{0}, {0, 1, 2}} {
		m := newModel(t, t.TempDir())
		m.followFor(5)
		m.write(1)
		m.partitions[0].isDown = true
		m.runRound(1500 * time.Millisecond) // It brings a last write, and ends long after that.
		for _, partition := range down {
			m.partitions[partition].isDown = true
		}
		m.followFor(10)
		must(t, m.writer.Close())
		index := m.index()
		end, err := index.End()
		must(t, err)
		_, err = m.restore(index, end)
		hasLaterWrites := len(down) < modelPartitions
		if (err != nil) != hasLaterWrites || (len(index.Timeline().Gaps) > 0) != hasLaterWrites {
			t.Errorf("without the partitions %v, got the gaps %v and the error %v", down, index.Timeline().Gaps, err)
		}
	}
}

// The archiver may die after any round. "latest" must then be refused if it would lack more than MaxLoss of the writes
// that the archive has.
func TestArchive_RefusesAnEndThatLacksItsOwnWrites(t *testing.T) {
	t.Parallel()
	for name, lastRound := range map[string]func(m *model){
		"a request that arrives late": func(m *model) {
			start := m.wallTime()
			m.pass(3 * time.Second)
			m.write(0)
			round := m.nextRound(0)
			round.Start = start
			_, err := m.writer.Append(round)
			must(m.t, err)
		},
		"a short gap after an outage": func(m *model) {
			m.write(0)
			m.partitions[0].isDown = true
			m.pass(3500 * time.Millisecond)
			m.promote(0)
			m.write(0)
			m.runRound(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newModel(t, t.TempDir())
			m.followFor(5)
			lastRound(m)
			index := m.index()
			end, err := index.End()
			must(t, err)
			if writes, err := m.restore(index, end); err == nil {
				t.Errorf("got the writes %v, but partition 0 has %d", writes, len(m.partitions[0].writeTimes))
			}
			m.checkEnd(index)
			lastMinute := Period{From: end.Add(-time.Minute), To: end}
			gaps, err := index.RowChanges(t.Context(), []string{modelTable}, lastMinute, modelReader(index),
				func(RowChange) error { return nil })
			if must(t, err); !gaps[len(gaps)-1].To.Equal(end) {
				t.Errorf("a list of changes up to %v reports the gaps %v", end, gaps)
			}
			latest, err := index.Timeline().Latest()
			must(t, err)
			m.checkPromise(index, latest)

			m.followFor(2)
			must(t, m.writer.Close())
			m.checkLatest(m.index())
		})
	}
}

// No period has the newest moment, because the clock has shown its time twice.
func TestArchive_NamesItsNewestMomentAfterItsClockWasSetBack(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	m.followFor(20)
	m.partitions[0].isDown = true
	m.followFor(5)
	m.promote(0)
	m.setClock(-20 * time.Second)
	m.followFor(5)
	if gap := m.writer.State().undecided(); gap != nil {
		t.Errorf("the archive ends in the gap %v of the old clock", gap.Gap)
	}
	m.partitions[0].isDown = true
	m.followFor(5)
	must(t, m.writer.Close())
	m.checkEnd(m.index())
}

// The second run has earlier times than the first, and replays its rounds, because it shares its full backup.
func TestArchive_ListsEachChangeOnceAfterItsClockWentBackAndForth(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	m.followFor(3)
	m.write(0)
	m.partitions[0].trimmed = len(m.partitions[0].log)
	for _, step := range []time.Duration{-time.Minute, time.Hour} {
		m.setClock(step)
		m.followFor(5)
	}
	must(t, m.writer.Close())
	index := m.index()
	for _, period := range index.Timeline().Periods {
		m.checkListing(index, period)
	}
}

// A write from before an outage seems to be as late as the round that brings it, and no earlier time bounds it.
func TestArchive_KeepsItsPromiseIfItsClockIsSetInAnOutage(t *testing.T) {
	t.Parallel()
	for _, roundsInOutage := range []int{0, 2} {
		m := newModel(t, t.TempDir())
		m.followFor(3)
		m.write(0)
		m.partitions[0].isDown = true
		m.followFor(5)
		m.setClock(-time.Minute)
		m.followFor(roundsInOutage)
		m.promote(0)
		m.runRound(100 * time.Millisecond)
		m.followFor(3)
		must(t, m.writer.Close())
		index := m.index()
		for _, period := range index.Timeline().Periods {
			m.checkPromise(index, period.From)
		}
	}
}

func TestArchive_ListsTheLastInstantBeforeItsClockWasSetBack(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	m.followFor(2)
	m.setClock(-time.Minute)
	m.followFor(3)
	m.interruption = "a table was dropped"
	m.setClock(time.Hour)
	m.followFor(5)
	must(t, m.writer.Close())
	index := m.index()
	for _, period := range index.Timeline().Periods {
		m.checkListing(index, period)
	}
}

// A gap right after a full backup leaves a period of one instant, which messages round up to a millisecond.
func TestArchive_AcceptsThePrintedTimeOfAnInstant(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	m.pass(300 * time.Microsecond)
	m.followFor(2)
	m.partitions[0].isDown = true
	m.followFor(5)
	must(t, m.writer.Close())
	index := m.index()
	periods := index.Timeline().Periods
	if len(periods) != 1 || !periods[0].From.Equal(periods[0].To) {
		t.Fatalf("got the periods %v, want one instant", periods)
	}
	m.checkPromise(index, periods[0].Rounded().To)
}

// A full disk fails a write, of which some bytes may remain.
func TestWriter_ContinuesAfterAFailedWrite(t *testing.T) {
	t.Parallel()
	m := newModel(t, t.TempDir())
	m.followFor(5)
	before, err := m.restore(m.index(), m.writer.State().Restorable)
	must(t, err)

	m.write(0)
	round, writable := m.nextRound(0), m.writer.file
	must(t, m.writer.writeAfterRounds(appendFrame(nil, record{Round: round})[:20]))
	m.writer.file, err = os.Open(writable.Name())
	must(t, err)
	if _, err := m.writer.Append(round); err == nil {
		t.Fatal("a read-only file has taken a round")
	}
	_, err = m.writer.Export(Source{}, func(out io.Writer) error {
		_, _ = out.Write(make([]byte, 1<<20))
		return io.ErrShortWrite
	})
	if entries, _ := os.ReadDir(m.dir); err == nil || len(entries) != 3 {
		t.Errorf("a failed export has returned %v, and left %v; want the three files from before", err, entries)
	}
	if after, err := m.restore(m.index(), m.writer.State().Restorable); !maps.Equal(before, after) || err != nil {
		t.Errorf("got the writes %v and the error %v, want %v", after, err, before)
	}

	must(t, m.writer.file.Close())
	m.writer.file = writable
	m.followFor(3)
	must(t, m.writer.Close())
	index := m.index()
	if periods := index.Timeline().Periods; len(periods) != 1 {
		t.Fatalf("got the periods %v, want one", periods)
	}
	m.checkListing(index, index.Timeline().Periods[0])
}
