package archive

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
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
	// side, unless it is 0, is the value that the entry writes to the side table instead.
	side int
}

type modelPartition struct {
	// log has the entry with index i at i-1. The replicas have dropped the first trimmed ones.
	log     []modelEntry
	trimmed int
	clock   time.Duration
	isDown  bool
	// writeTimes has the real time of each write, as the time since modelStart.
	writeTimes []time.Duration
	// isLost means that the next response reports a loss. hadFault means that it has ever had one, or a short log.
	isLost, hadFault bool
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
	// running is an export that has taken no snapshot yet, or nil. With hasSlowExports, it waits for endExport.
	running        *Source
	hasSlowExports bool
	side           sideTable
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

// lose changes a partition in a way that its log does not describe.
func (m *model) lose(partition int) {
	m.pass(time.Millisecond)
	p := &m.partitions[partition]
	p.writeTimes, p.isLost, p.hadFault = append(p.writeTimes, m.now), true, true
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
		} else if entry.side != 0 {
			packer.Add(uint64(i+1), entry.clock, tablebackup.Change{
				Kind: tablebackup.ChangePut, Revision: uint64(i + 1), Entry: sideRow(partition, entry.side),
			})
		}
	}
	page.Through.Index, page.More, page.Entries = uint64(through), through < len(p.log), packer.Bytes()
	page.StartsEpoch = from < through && p.log[from].write == 0 && p.log[from].side == 0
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
	response.Catalog = &tablebackup.Catalog{Tables: []topology.Table{{Name: modelTable}}, Dropped: m.side.drops}
	if m.side.record != nil {
		response.Catalog.Tables = append(response.Catalog.Tables, *m.side.record)
	}
	m.pass(latency)
	positions := append(state.Request().Positions, make([]tablebackup.Position, modelPartitions)...)
	for i := range m.partitions {
		if m.partitions[i].isLost {
			response.Lost = append(response.Lost, i)
		}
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
	m.step, m.interruption, m.side.drops = 0, "", nil
	for i := range m.partitions {
		m.partitions[i].isLost = false
	}
	if round.EndsExport() {
		m.running, m.exported = nil, nil
	}
	return round.IsComplete
}

// export starts the export that the archive needs, if any, or ends the one that runs. The last round must be complete.
func (m *model) export() {
	if m.running == nil && m.exported == nil {
		if m.running = m.writer.State().NeededExport(); m.hasSlowExports {
			return
		}
	}
	m.endExport()
}

// endExport takes the snapshots of the running export, if all partitions are up, and writes its file.
func (m *model) endExport() {
	needed := m.running
	if needed == nil || slices.ContainsFunc(m.partitions[:], func(p modelPartition) bool { return p.isDown }) {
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
		if value := m.side.current().values[i]; value != 0 {
			rows.Add(sideRow(i, value))
		}
		snapshot := tablebackup.Snapshot{
			ID: uint64(i + 1), Partition: i, Count: modelPartitions, Index: uint64(len(p.log)), Clock: p.clock,
		}
		chunk.Parts = append(chunk.Parts, tablebackup.Part{Snapshot: snapshot, Entries: rows.Bytes(), Last: true})
	}
	source, err := m.writer.Export(*needed, func(out io.Writer) error { return json.NewEncoder(out).Encode(chunk) })
	must(m.t, err)
	m.running, m.exported = nil, &source
	m.pass(time.Millisecond)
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
	m.running, m.exported = nil, nil
	m.openWriter()
}

func (m *model) index() *Index {
	index, err := Open(m.dir)
	must(m.t, err)
	return index
}

func modelReader(index *Index) SourceReader {
	return func(source Source, visit func(*tablebackup.Chunk) error) error {
		return index.ReadSource(context.Background(), source, func(file io.Reader) error {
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
func (m *model) restore(index *Index, at time.Time, tables ...string) (map[int]int, error) {
	restored, err := m.restoreTables(index, at, tables)
	return restored[modelTable], err
}

// restoreTables returns the value in each partition of each table that has existed at a moment.
func (m *model) restoreTables(index *Index, at time.Time, tables []string) (map[string]map[int]int, error) {
	ctx := context.Background()
	moment, err := index.Moment(ctx, at, tables)
	if err != nil {
		return nil, err
	}
	defer moment.Close()
	restored := make(map[string]map[int]int)
	for _, table := range moment.tables() {
		restored[table.Name] = make(map[int]int)
	}
	return restored, moment.Export(ctx, modelReader(index), func(chunk *tablebackup.Chunk) error {
		for _, part := range chunk.Parts {
			must(m.t, tablebackup.Unpack(part.Entries, func(row tablebackup.Entry) {
				partition, _ := strconv.Atoi(string(row.Key))
				if _, isRepeated := restored[row.Table][partition]; isRepeated || restored[row.Table] == nil {
					m.t.Fatalf("the backup of %s has a needless key %d in %s", FormatTime(at), partition, row.Table)
				}
				restored[row.Table][partition], _ = strconv.Atoi(string(row.Value))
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

// checkPromise restores a moment that the archive offers for some tables, or else for all. It compares the result with
// the times of the writes.
func (m *model) checkPromise(index *Index, at time.Time, tables ...string) {
	all, err := m.restoreTables(index, at, tables)
	must(m.t, err)
	times := m.realTimes(at)
	if len(times) != 1 {
		m.t.Fatalf("the archive offers %s, which its clock has shown at %v", FormatTime(at), times)
	}
	if len(tables) == 0 || slices.Contains(tables, sideName) {
		m.checkSide(all[sideName], times[0])
	}
	if len(tables) > 0 && !slices.Contains(tables, modelTable) {
		return
	}
	restored := all[modelTable]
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
	if err == nil {
		m.checkEndHasItsWrites(index, end)
	} else {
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

// checkEndHasItsWrites checks that the end has every write from more than MaxLoss before the last one in the archive.
func (m *model) checkEndHasItsWrites(index *Index, end time.Time) {
	var last time.Duration
	for i, known := range m.writer.State().Partitions {
		for _, entry := range m.partitions[i].log[:known.Position.Index] {
			if entry.write != 0 {
				last = max(last, m.partitions[i].writeTimes[entry.write-1])
			}
		}
	}
	restored, err := m.restore(index, end)
	must(m.t, err)
	for i, p := range m.partitions {
		if fewest, _ := slices.BinarySearch(p.writeTimes, last-MaxLoss); restored[i] < fewest {
			m.t.Fatalf("the archive has a write of %v, and its end lacks one of %v", last, p.writeTimes[restored[i]])
		}
	}
}

// checkListingWithGaps lists the changes of any period, in which the clock must not have been set. Each must have its
// old value, and one that is missing must be in a gap for its partition.
func (m *model) checkListingWithGaps(index *Index, period Period) (gaps []Gap) {
	listed := make(map[string][]int)
	visit := func(c RowChange) error {
		old, _ := strconv.Atoi(string(c.Old.Value))
		before := listed[string(c.Key)]
		if strconv.Itoa(old+1) != string(c.New.Value) || (len(before) > 0 && before[len(before)-1] > old) {
			return fmt.Errorf("key %s changes from %d to %s, after the changes to %v", c.Key, old, c.New.Value, before)
		}
		listed[string(c.Key)] = append(before, old+1)
		return nil
	}
	gaps, err := index.RowChanges(context.Background(), []string{modelTable}, period, modelReader(index), visit)
	must(m.t, err)
	for partition, p := range m.partitions {
		for i, since := range p.writeTimes {
			at := modelStart.Add(since)
			explains := func(g Gap) bool { return !g.IsHarmless && g.contains(at) && g.has(modelTable, partition) }
			isDue := at.After(period.From) && at.Before(period.To.Add(-MaxLoss)) && !slices.ContainsFunc(gaps, explains)
			if isDue && !slices.Contains(listed[strconv.Itoa(partition)], i+1) {
				m.t.Fatalf("key %d lacks its write at %v, and the gaps are %+v", partition, at, gaps)
			}
		}
	}
	return gaps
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
		"lose writes":       func(t *rapid.T) { m.lose(partition(t)) },
		"write to the side": func(t *rapid.T) { m.writeSide(partition(t)) },
		"restore the side":  func(*rapid.T) { m.restoreSide() },
		"drop or create":    func(*rapid.T) { m.dropOrCreateSide() },
		"end the export":    func(*rapid.T) { m.endExport() },
		"slow down exports": func(*rapid.T) { m.hasSlowExports = !m.hasSlowExports },
		"follow":            func(t *rapid.T) { m.followFor(rapid.IntRange(1, 4).Draw(t, "seconds")) },
		"write":             func(t *rapid.T) { m.write(partition(t)) },
		"wait":              func(t *rapid.T) { m.pass(millis(t, 20_000)) },
		"slow round":        func(t *rapid.T) { m.runRound(millis(t, 3000)) },
		"fail":              func(t *rapid.T) { m.partitions[partition(t)].isDown = true },
		"promote":           func(t *rapid.T) { m.promote(partition(t)) },
		"recover": func(*rapid.T) {
			for i := range m.partitions {
				if m.partitions[i].isDown {
					m.promote(i)
				}
			}
		},
		"trim": func(t *rapid.T) {
			p := &m.partitions[partition(t)]
			p.trimmed, p.hadFault = len(p.log), true
		},
		"change the size of pages": func(t *rapid.T) { m.pageEntries = rapid.IntRange(2, 10).Draw(t, "entries") },
		"interrupt":                func(*rapid.T) { m.interruption = "the partitions were split" },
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
