package archive

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	modelPartitions = 3
	modelTable      = "counts"
	modelCluster    = "c1"
)

var modelStart = time.Date(2027, 1, 4, 14, 0, 0, 0, time.UTC)

// modelEntry is an entry of a log. One without a write starts an epoch.
type modelEntry struct {
	clock time.Duration
	// write counts the writes of the partition, from 1. It becomes the value of the partition's only key.
	write int
}

type modelPartition struct {
	// log has the entry with index i at i-1. The replicas have dropped the first trimmed ones.
	log     []modelEntry
	trimmed int
	clock   time.Duration
	isDown  bool
	// writeTimes has the real time of each write, as the time since modelStart.
	writeTimes []time.Duration
}

// clockSetting says by how much the archiver's clock is ahead, from one real time until that of the next setting.
type clockSetting struct{ from, offset time.Duration }

// model is a cluster as the protocol describes it, with an archiver that writes real files. It has its own time.
type model struct {
	t          rapid.TB
	dir        string
	writer     *Writer
	now        time.Duration
	partitions [modelPartitions]modelPartition
	settings   []clockSetting
	// step, interruption and exported are what the next response brings.
	step         time.Duration
	interruption string
	exported     *Source
	// pageEntries limits the entries of a page.
	pageEntries int
}

func must(t rapid.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newModel(t rapid.TB, dir string) *model {
	m := &model{t: t, dir: dir, settings: []clockSetting{{}}, pageEntries: 1000}
	for i := range m.partitions {
		m.partitions[i].log = []modelEntry{{}}
	}
	m.openWriter()
	return m
}

func (m *model) openWriter() {
	var err error
	m.writer, err = OpenWriter(m.dir, func() (string, error) { return modelCluster, nil })
	must(m.t, err)
}

func (m *model) wallTime() time.Time {
	return modelStart.Add(m.now + m.settings[len(m.settings)-1].offset)
}

func (m *model) pass(d time.Duration) {
	m.now += d
	for i := range m.partitions {
		if p := &m.partitions[i]; !p.isDown {
			p.clock += d
		}
	}
}

func (m *model) write(partition int) {
	m.pass(time.Millisecond)
	if p := &m.partitions[partition]; !p.isDown {
		p.writeTimes = append(p.writeTimes, m.now)
		p.log = append(p.log, modelEntry{clock: p.clock, write: len(p.writeTimes)})
	}
}

// promote gives a partition a new primary, which continues from the clock of the last entry.
func (m *model) promote(partition int) {
	p := &m.partitions[partition]
	p.clock, p.isDown = p.log[len(p.log)-1].clock, false
	p.log = append(p.log, modelEntry{clock: p.clock})
}

func (m *model) setClock(step time.Duration) {
	m.settings = append(m.settings, clockSetting{from: m.now, offset: m.settings[len(m.settings)-1].offset + step})
	m.step += step
}

func modelRow(partition, write int) tablebackup.Entry {
	return tablebackup.Entry{Table: modelTable, Key: fmt.Append(nil, partition), Value: fmt.Append(nil, write)}
}

func (m *model) readPage(partition int, after tablebackup.Position) tablebackup.Page {
	p, from := &m.partitions[partition], int(after.Index)
	page := tablebackup.Page{Partition: partition, Clock: p.clock}
	page.Through.Index = uint64(len(p.log))
	if from == 0 || from < p.trimmed {
		page.Gap = "the log is too short"
		return page
	}
	through := min(from+m.pageEntries, len(p.log))
	var packer tablebackup.LogPacker
	for i := from; i < through; i++ {
		if entry := p.log[i]; entry.write != 0 {
			packer.Add(uint64(i+1), entry.clock, tablebackup.Change{
				Kind: tablebackup.ChangePut, Revision: uint64(i + 1), Entry: modelRow(partition, entry.write),
			})
		}
	}
	page.Through.Index, page.More, page.Entries = uint64(through), through < len(p.log), packer.Bytes()
	page.StartsEpoch = from < through && p.log[from].write == 0
	return page
}

// nextRound makes a request that takes some time on each way.
func (m *model) nextRound(latency time.Duration) *Round {
	state := m.writer.State()
	if state.Rounds == 0 {
		m.settings[0].from = m.now // What the clock has shown before is no concern of the archive.
	}
	response := Response{Start: m.wallTime(), ClockStep: m.step, Exported: m.exported}
	response.Version, response.Partitions, response.Interruption = 1, modelPartitions, m.interruption
	response.Catalog = &tablebackup.Catalog{Tables: []topology.Table{{Name: modelTable}}}
	m.pass(latency)
	positions := append(state.Request().Positions, make([]tablebackup.Position, modelPartitions)...)
	for i := range m.partitions {
		if !m.partitions[i].isDown && m.interruption == "" {
			response.Pages = append(response.Pages, m.readPage(i, positions[i]))
		}
	}
	m.pass(latency)
	response.End = m.wallTime()
	round, err := state.NextRound(response)
	must(m.t, err)
	return &round
}

// runRound stores a round, and reports whether that has reached the end of all logs.
func (m *model) runRound(latency time.Duration) bool {
	round := m.nextRound(latency)
	_, err := m.writer.Append(round)
	must(m.t, err)
	m.step, m.interruption = 0, ""
	if round.Exported != nil || round.Interruption != "" {
		m.exported = nil
	}
	return round.IsComplete
}

// export writes the source that the archive needs, if any. The last round must be complete.
func (m *model) export() {
	needed := m.writer.State().NeededExport()
	if needed == nil || m.exported != nil {
		return
	}
	var chunk tablebackup.Chunk
	for i := range m.partitions {
		if !needed.IsFull() && !slices.Contains(needed.Partitions, i) {
			continue
		}
		m.write(i) // The snapshot is later than the round.
		p := &m.partitions[i]
		var rows tablebackup.Packer
		rows.Add(modelRow(i, len(p.writeTimes)))
		snapshot := tablebackup.Snapshot{
			ID: uint64(i + 1), Partition: i, Count: modelPartitions, Index: uint64(len(p.log)), Clock: p.clock,
		}
		chunk.Parts = append(chunk.Parts, tablebackup.Part{Snapshot: snapshot, Entries: rows.Bytes(), Last: true})
	}
	source, err := m.writer.Export(*needed, func(out io.Writer) error { return json.NewEncoder(out).Encode(chunk) })
	must(m.t, err)
	m.exported = &source
}

// followFor runs a round each second, with a write to each partition before it.
func (m *model) followFor(seconds int) {
	for range seconds {
		m.pass(time.Second)
		for i := range m.partitions {
			m.write(i)
		}
		if m.runRound(time.Millisecond) {
			m.export()
		}
	}
}

// crash ends the archiver without closing its file. It was writing a further round, of which some bytes remain.
func (m *model) crash(bytes int) {
	if w := m.writer; w.file != nil {
		frame := appendFrame(nil, record{Round: m.nextRound(0)})
		must(m.t, errors.Join(w.writeAfterRounds(frame[:min(bytes, len(frame)-1)]), w.file.Close()))
		w.file = nil
	}
	must(m.t, m.writer.Close())
	m.exported = nil
	m.openWriter()
}

func (m *model) index() *Index {
	index, err := Open(m.dir)
	must(m.t, err)
	return index
}

func modelReader(index *Index) SourceReader {
	return func(source Source, visit func(*tablebackup.Chunk) error) error {
		return index.ReadSource(source, func(file io.Reader) error {
			unpacked, err := gzip.NewReader(file)
			if err != nil {
				return err
			}
			var chunk tablebackup.Chunk
			if err := json.NewDecoder(unpacked).Decode(&chunk); err != nil {
				return err
			}
			return visit(&chunk)
		})
	}
}

// restore returns the last write of each partition at a moment.
func (m *model) restore(index *Index, at time.Time) (map[int]int, error) {
	moment, err := index.Moment(context.Background(), at, nil)
	if err != nil {
		return nil, err
	}
	defer moment.Close()
	writes := make(map[int]int)
	return writes, moment.Export(modelReader(index), func(chunk *tablebackup.Chunk) error {
		for _, part := range chunk.Parts {
			must(m.t, tablebackup.Unpack(part.Entries, func(row tablebackup.Entry) {
				partition, _ := strconv.Atoi(string(row.Key))
				if _, isRepeated := writes[partition]; isRepeated {
					m.t.Fatalf("the backup of %s has key %d twice", FormatTime(at), partition)
				}
				writes[partition], _ = strconv.Atoi(string(row.Value))
			}))
		}
		return nil
	})
}

// realTimes returns each real time at which the archiver's clock has shown a time.
func (m *model) realTimes(at time.Time) (times []time.Duration) {
	for i, setting := range m.settings {
		until := m.now
		if i+1 < len(m.settings) {
			until = m.settings[i+1].from
		}
		if shown := at.Sub(modelStart) - setting.offset; setting.from <= shown && shown <= until {
			times = append(times, shown)
		}
	}
	return times
}

// checkPromise restores a moment that the archive offers, and compares it with the times of the writes.
func (m *model) checkPromise(index *Index, at time.Time) {
	restored, err := m.restore(index, at)
	must(m.t, err)
	times := m.realTimes(at)
	if len(times) != 1 {
		m.t.Fatalf("the archive offers %s, which its clock has shown at %v", FormatTime(at), times)
	}
	for i := range m.partitions {
		writesUpTo := func(end time.Duration) int {
			count, _ := slices.BinarySearch(m.partitions[i].writeTimes, end+1)
			return count
		}
		fewest, most := writesUpTo(times[0]-MaxLoss-1), writesUpTo(times[0])
		if restored[i] < fewest || restored[i] > most {
			m.t.Fatalf("at %v, partition %d has %d writes, want %d to %d", times[0], i, restored[i], fewest, most)
		}
	}
}

// checkLatest checks that the newest moment has all writes, whatever the clock has shown before.
func (m *model) checkLatest(index *Index) {
	latest, err := index.End()
	must(m.t, err)
	restored, err := m.restore(index, latest)
	must(m.t, err)
	for i := range m.partitions {
		if want := len(m.partitions[i].writeTimes); restored[i] < want-1 { // The last may seem later than its round.
			m.t.Fatalf("at the latest moment, %v, partition %d has %d of %d writes", latest, i, restored[i], want)
		}
	}
}

// checkEnd checks that "latest" is restored as it is, whatever the last round was, or else that the error ends with the
// newest time that works.
func (m *model) checkEnd(index *Index) {
	end, err := index.End()
	must(m.t, err)
	moment, err := index.Moment(context.Background(), end, nil)
	if err != nil {
		words := strings.Fields(err.Error())
		named, _ := time.Parse(time.RFC3339, words[len(words)-1])
		if latest, _ := index.Timeline().Latest(); !latest.Equal(named) {
			m.t.Fatalf("got the error %q, but the newest time that works is %s", err, FormatTime(latest))
		}
		end = named
		moment, err = index.Moment(context.Background(), end, nil)
		must(m.t, err)
	}
	defer moment.Close()
	if !moment.Time.Equal(end) {
		m.t.Fatalf("the archive ends at %s, and restores %s instead", FormatTime(end), FormatTime(moment.Time))
	}
}

// checkListing lists the changes of a period in which the archive has no gap. It must have each write once, with its
// old value. Only those of the last MaxLoss may seem to follow the period.
func (m *model) checkListing(index *Index, period Period) {
	listed := make(map[string][]int)
	visit := func(c RowChange) error {
		old, _ := strconv.Atoi(string(c.Old.Value))
		before := listed[string(c.Key)]
		if strconv.Itoa(old+1) != string(c.New.Value) || (len(before) > 0 && before[len(before)-1] != old) {
			return fmt.Errorf("key %s changes from %d to %s, after the changes to %v", c.Key, old, c.New.Value, before)
		}
		listed[string(c.Key)] = append(before, old+1)
		return nil
	}
	gaps, err := index.RowChanges(context.Background(), []string{modelTable}, period, modelReader(index), visit)
	if err != nil || len(gaps) > 0 {
		m.t.Fatalf("list the changes of %v: got the gaps %v and the error %v", period, gaps, err)
	}
	from, to := m.realTimes(period.From)[0], m.realTimes(period.To)[0]
	for partition, p := range m.partitions {
		for i, at := range p.writeTimes {
			if got := listed[strconv.Itoa(partition)]; from < at && at < to-MaxLoss && !slices.Contains(got, i+1) {
				m.t.Fatalf("from %v to %v, key %d has the writes %v, and none at %v", from, to, partition, got, at)
			}
		}
	}
}

// actions returns what can happen to the model.
func (m *model) actions() map[string]func(*rapid.T) {
	partition := func(t *rapid.T) int { return rapid.IntRange(0, modelPartitions-1).Draw(t, "partition") }
	millis := func(t *rapid.T, most int) time.Duration {
		return time.Duration(rapid.IntRange(1, most).Draw(t, "milliseconds")) * time.Millisecond
	}
	return map[string]func(*rapid.T){
		"follow":     func(t *rapid.T) { m.followFor(rapid.IntRange(1, 4).Draw(t, "seconds")) },
		"write":      func(t *rapid.T) { m.write(partition(t)) },
		"wait":       func(t *rapid.T) { m.pass(millis(t, 20_000)) },
		"slow round": func(t *rapid.T) { m.runRound(millis(t, 3000)) },
		"fail":       func(t *rapid.T) { m.partitions[partition(t)].isDown = true },
		"promote":    func(t *rapid.T) { m.promote(partition(t)) },
		"recover": func(*rapid.T) {
			for i := range m.partitions {
				if m.partitions[i].isDown {
					m.promote(i)
				}
			}
		},
		"trim": func(t *rapid.T) {
			p := &m.partitions[partition(t)]
			p.trimmed = len(p.log)
		},
		"change the size of pages": func(t *rapid.T) { m.pageEntries = rapid.IntRange(2, 10).Draw(t, "entries") },
		"interrupt":                func(*rapid.T) { m.interruption = "a table was dropped" },
		"close the file":           func(*rapid.T) { m.writer.opened = time.Time{} },
		"set the clock": func(t *rapid.T) {
			step := rapid.SampledFrom([]time.Duration{-time.Minute, -3 * time.Second, time.Second, 25 * time.Hour})
			if m.step == 0 {
				m.setClock(step.Draw(t, "step"))
			}
		},
		"crash": func(t *rapid.T) {
			if m.step == 0 { // A step that the archiver has not seen leaves no way to tell which clock is meant.
				m.crash(rapid.IntRange(0, 200).Draw(t, "bytes"))
			}
		},
	}
}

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
		m.pageEntries = 1000
		m.followFor(7)

		index := m.index()
		timeline := index.Timeline()
		m.checkLatest(index)
		if len(timeline.Periods) == 0 {
			return // The clock has shown all its times twice.
		}
		period := rapid.SampledFrom(timeline.Periods).Draw(t, "period")
		offset := rapid.Int64Range(0, int64(period.To.Sub(period.From))).Draw(t, "offset")
		m.checkPromise(index, period.From.Add(time.Duration(offset)))
		m.checkPromise(index, period.To)
		m.checkListing(index, period)
	})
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
			if gaps := index.Timeline().gapsIn(lastMinute); !gaps[len(gaps)-1].To.Equal(end) {
				t.Errorf("a list of changes up to %v would report the gaps %v", end, gaps)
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
