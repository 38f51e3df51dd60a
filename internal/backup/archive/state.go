package archive

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// MaxLoss is the promise of a restore: it has every write that was acknowledged this long before its moment.
	MaxLoss = 2 * time.Second
	// clockTolerance is how far two clocks may move apart before the archive records that.
	clockTolerance = 100 * time.Millisecond
	// clockRateMargin allows a node's clock to run faster than the archiver's by one part in so many. That is twice
	// what NTP corrects. The margin alone exceeds MaxLoss for a change that is read 33 minutes late.
	clockRateMargin = 1000
)

// State is what an archive knows after a round. It follows from the rounds alone. The zero value has had none.
type State struct {
	// Rounds is the number of the last round, counted from 1, and Time is its End.
	Rounds uint64    `json:"rounds"`
	Time   time.Time `json:"time"`
	// Version and Revision are as in Round.
	Version  uint64  `json:"version"`
	Revision uint64  `json:"revision"`
	Catalog  Catalog `json:"catalog"`
	// Store is the last Response.Store that was not empty.
	Store string `json:"store"`
	// Partitions is empty before the first round, after an interruption, and in a cluster without tables.
	Partitions []partition `json:"partitions"`
	// Sources is empty, or has a full backup and then the later exports that are still needed, oldest first.
	Sources []Source `json:"sources"`
	// Interrupted and Stepped are the last rounds with an Interruption and a ClockStep, or 0.
	Interrupted uint64 `json:"interrupted"`
	Stepped     uint64 `json:"stepped"`

	// Complete is the Start of the last complete round. The archive has every write that was acknowledged before.
	// It is zero before the first such round, and again after a ClockStep.
	Complete time.Time `json:"complete"`
	// Decided is where the next span begins. It is the Start of the last round that was complete or had a ClockStep.
	Decided time.Time `json:"decided"`
	// Changed is the time of the newest entry, if that is more than MaxLoss after Decided. Otherwise it may be older.
	Changed time.Time `json:"changed"`
	// Restorable is the newest moment that a restore can reach, or zero.
	Restorable time.Time `json:"restorable"`
	// Origin is the file of the source since which no change is missing. It is empty during a gap, and Cause says why.
	Origin string `json:"origin"`
	Cause  string `json:"cause"`
	// Uncertain is a gap after Complete in which only the times of the changes are unknown, or nil.
	Uncertain *Gap `json:"uncertain"`
}

// Catalog describes the tables and the state machines. Its fields are as in tablebackup.Changes.
type Catalog struct {
	Tables       []topology.Table `json:"tables"`
	Hash         string           `json:"hash"`
	EmptyMachine []byte           `json:"empty_machine"`
}

func (c Catalog) table(name string) *topology.Table {
	if i := slices.IndexFunc(c.Tables, func(t topology.Table) bool { return t.Name == name }); i >= 0 {
		return &c.Tables[i]
	}
	return nil
}

// partition is what the archive knows of one log.
type partition struct {
	Position tablebackup.Position `json:"position"`
	// Skipped is the last round that has skipped entries. Only a later export continues with the archived ones.
	Skipped uint64  `json:"skipped"`
	Reading reading `json:"reading"`
	// LoggedClock is no less than the clock of the entry at Position.
	LoggedClock time.Duration `json:"logged_clock"`
}

// reading is a value that a partition's clock had between two times, when the archiver had reached the end of its log.
type reading struct {
	Earliest time.Time     `json:"earliest"`
	Latest   time.Time     `json:"latest"`
	Clock    time.Duration `json:"clock"`
}

// Source is a backup file from which a restore starts.
type Source struct {
	File string `json:"file"`
	// SHA256 is that of the file, in hexadecimal.
	SHA256 string `json:"sha256"`
	// After is the last round before the export, and Began is its Time.
	After uint64    `json:"after"`
	Began time.Time `json:"began"`
	// Partitions has the indexes in the file, in ascending order. It is nil in a full backup.
	Partitions []int `json:"partitions"`
	// IsIncomplete means that a state machine could not take all its snapshots.
	IsIncomplete bool `json:"is_incomplete"`
}

// IsFull reports whether the file is a full backup.
func (s Source) IsFull() bool { return s.Partitions == nil }

func isIncomplete(sources []Source) bool {
	return slices.ContainsFunc(sources, func(source Source) bool { return source.IsIncomplete })
}

// IsIncomplete reports whether the sources lack a part of a state machine.
func (s *State) IsIncomplete() bool { return isIncomplete(s.Sources) }

// sourceOf returns the index of the newest source that has a partition, or -1.
func sourceOf(sources []Source, partition int) int {
	for i, source := range slices.Backward(sources) {
		if _, found := slices.BinarySearch(source.Partitions, partition); found || source.IsFull() {
			return i
		}
	}
	return -1
}

// Response is the result of one request for changes.
type Response struct {
	tablebackup.Changes
	// Start and End enclose the request, by the archiver's clock as it was at the end.
	Start, End time.Time
	// ClockStep is by how much that clock has been set since the last round, as far as the archiver knows.
	ClockStep time.Duration
	// Revision bounds the revisions and the fencing tokens that the cluster has issued.
	Revision uint64
	// Store changes with each restore or split of a store of package store, which has no log that could show those.
	// It is empty without such a store, or if the archiver has not asked.
	Store string
	// Exported is an export that has ended before Start, and that no round has taken yet, or nil.
	Exported *Source
}

// Round is what the archive stores of a Response. It omits what the State already says, so an idle second takes about
// 100 bytes, with any number of partitions.
type Round struct {
	Start     time.Time     `json:"start"`
	End       time.Time     `json:"end"`
	ClockStep time.Duration `json:"clock_step,omitempty"`
	// Version is that of the topology. It is 0 if the next request must ask where the logs end.
	Version  uint64 `json:"version,omitempty"`
	Revision uint64 `json:"revision,omitempty"`
	// Store is empty unless it differs from that of the State.
	Store string `json:"store,omitempty"`
	// Interruption, unless it is empty, says why the archive needs a new full backup. It has Partitions from then on.
	Interruption string             `json:"interruption,omitempty"`
	Partitions   int                `json:"partitions,omitempty"`
	Catalog      *Catalog           `json:"catalog,omitempty"`
	Pages        []tablebackup.Page `json:"pages,omitempty"`
	// IsComplete means that the round has reached the end of every log. Only such a round has Exported.
	IsComplete bool    `json:"is_complete,omitempty"`
	Exported   *Source `json:"exported,omitempty"`
	// Uncertain has the moments for which the times of the round's entries are too inexact, or is nil.
	Uncertain *Gap `json:"uncertain,omitempty"`
}

// timeOf returns the latest time at which the write of an entry can have begun.
func (r *Round) timeOf(page *tablebackup.Page, entry tablebackup.LogEntry) time.Time {
	age := page.Age + max(page.Clock-entry.Clock, 0)
	return r.End.Add(-age + age/clockRateMargin)
}

// newestEntry returns the latest time of an entry, or zero.
func (r *Round) newestEntry() (newest time.Time) {
	for i := range r.Pages {
		for entry := range tablebackup.UnpackLog(r.Pages[i].Entries) { // NextRound has checked them.
			newest = later(newest, r.timeOf(&r.Pages[i], entry))
		}
	}
	return newest
}

func (r *Round) readingOf(page *tablebackup.Page) reading {
	return reading{Earliest: r.Start, Latest: r.End.Add(-page.Age), Clock: page.Clock}
}

// Request returns the next request for changes.
func (s *State) Request() tablebackup.ChangesRequest {
	request := tablebackup.ChangesRequest{Version: s.Version}
	for _, p := range s.Partitions {
		request.Positions = append(request.Positions, p.Position)
	}
	return request
}

// NextRound returns the round for the response to Request. It returns an error if the response is malformed.
func (s *State) NextRound(response Response) (Round, error) {
	round := Round{Start: response.Start, End: response.End, Revision: response.Revision}
	round.ClockStep = response.ClockStep
	if back := response.Start.Sub(s.Time); back < -clockTolerance && round.ClockStep.Abs() <= clockTolerance {
		round.ClockStep = back // The archiver did not run at the time.
	}
	if round.ClockStep.Abs() <= clockTolerance {
		round.ClockStep = 0
	}
	if round.Interruption = response.Interruption; response.Store != s.Store {
		round.Store = response.Store
	}
	if round.Store != "" && s.Rounds > 0 {
		round.Interruption = cmp.Or(round.Interruption, "the store is new, or has had a restore or a split")
	}
	if round.Interruption != "" {
		return round, nil
	}
	round.Version = response.Version
	known := s.Partitions
	if response.Partitions != len(known) || s.Rounds == 0 {
		round.Interruption, round.Partitions = "the archive begins", response.Partitions
		known = make([]partition, response.Partitions)
	}
	if c := response.Catalog; c != nil {
		catalog := Catalog{Tables: c.Tables, Hash: c.Hash, EmptyMachine: response.EmptyMachine}
		if !reflect.DeepEqual(catalog, s.Catalog) {
			round.Catalog = &catalog
		}
	}
	round.IsComplete = len(response.Pages) == len(known)
	for i := range response.Pages {
		page := &response.Pages[i]
		isOrdered := i == 0 || response.Pages[i-1].Partition < page.Partition
		if page.Partition < 0 || page.Partition >= len(known) || !isOrdered {
			return Round{}, fmt.Errorf("the response has an unexpected page for partition %d", page.Partition)
		}
		round.IsComplete = round.IsComplete && !page.More
		if err := round.addPage(page, known[page.Partition], s.Complete); err != nil {
			return Round{}, fmt.Errorf("the changes of partition %d: %w", page.Partition, err)
		}
	}
	if round.IsComplete {
		round.Exported = response.Exported
	}
	return round, nil
}

// addPage adds a page unless it has no news. The archive had every write that was acknowledged before complete.
func (r *Round) addPage(page *tablebackup.Page, known partition, complete time.Time) error {
	last := known.Reading
	drift := r.readingOf(page).Latest.Sub(last.Latest) - (page.Clock - last.Clock)
	if page.Through == known.Position && page.Gap == "" && drift.Abs() <= clockTolerance && r.ClockStep == 0 {
		return nil
	}
	r.Pages = append(r.Pages, *page)
	last = known.readingBefore(page, complete)
	for entry, err := range tablebackup.UnpackLog(page.Entries) {
		if err != nil {
			return err
		}
		earliest := later(complete, last.Earliest.Add(max(entry.Clock-last.Clock, 0)))
		if from, to := earliest.Add(MaxLoss), r.timeOf(page, entry); from.Before(to) {
			r.Uncertain = r.Uncertain.including(Gap{Period: Period{From: from, To: to}, Cause: fmt.Sprintf(
				"%s had an outage, or the archiver was away for long, so the times of its changes are uncertain",
				topology.PartitionID(page.Partition))})
		}
	}
	return nil
}

// readingBefore returns the reading from which the clock has advanced to the entries of the next page.
//
// Suppose that a partition has been idle for a minute when its primary changes. The new one continues from the clock
// of the last entry, so the next entries would seem to be a minute older than they are. It has done so after the last
// complete round, which would otherwise have had the start of its epoch.
func (p partition) readingBefore(page *tablebackup.Page, complete time.Time) reading {
	if page.StartsEpoch {
		p.Reading.Earliest, p.Reading.Clock = later(p.Reading.Earliest, complete), p.LoggedClock
	}
	return p.Reading
}

// span is a period that one file of changes covers in one way.
type span struct {
	// Gap has an empty Cause if the period can be restored.
	Gap
	// IsSkipped means that the archiver's clock has jumped over the period.
	IsSkipped bool `json:"is_skipped,omitempty"`
	// First and Last are the rounds that have completed the start and the end of the period.
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Stepped, Origin and Sources are those of the State. A gap has only the first.
	Stepped uint64   `json:"stepped,omitempty"`
	Origin  string   `json:"origin,omitempty"`
	Sources []Source `json:"sources,omitempty"`
}

// apply advances the state by a result of NextRound, and returns the periods that the round has decided.
func (s *State) apply(round *Round) (decided []span) {
	s.Rounds++
	s.Version, s.Revision = round.Version, max(s.Revision, round.Revision)
	s.Store = cmp.Or(round.Store, s.Store)
	if round.Catalog != nil {
		s.Catalog = *round.Catalog
	}
	if round.Interruption != "" {
		s.Interrupted, s.Sources, s.Partitions = s.Rounds, nil, make([]partition, round.Partitions)
		s.beginGap(round.Interruption)
	}
	for i := range round.Pages {
		s.applyPage(round, &round.Pages[i])
	}
	if round.Uncertain != nil {
		s.Uncertain = s.Uncertain.including(*round.Uncertain)
	}
	if round.ClockStep != 0 {
		decided = s.stepClock(round)
	}
	if s.Complete.IsZero() { // No time of the new clock says how early the round's entries can be.
		if newest := round.newestEntry(); newest.After(round.Start) {
			period := Period{From: round.Start, To: newest}
			s.Uncertain = s.Uncertain.including(Gap{Period: period, Cause: "the archiver's clock was set"})
		}
	}
	s.Time = round.End
	if round.IsComplete {
		decided = append(decided, s.complete(round)...)
	}
	if round.End.After(s.Decided.Add(MaxLoss)) { // A complete round can end that late too.
		s.Changed = later(s.Changed, round.newestEntry())
	}
	return decided
}

// undecided returns the gap from the last decided time to the last known change, or nil if a restore may lose that.
//
// The promise is about the restored moment, which may itself lack MaxLoss of the writes after an outage. If the archive
// then ends with a slow round, "latest" can thus lack up to twice that, counted from the last change.
func (s *State) undecided() *span {
	if s.Decided.IsZero() || !s.Changed.After(s.Decided.Add(MaxLoss)) {
		return nil
	}
	return new(s.gap(s.Decided, s.Changed, "the archiver has not read the changes of all partitions"))
}

func (s *State) beginGap(cause string) { s.Origin, s.Cause = "", cmp.Or(s.Cause, cause) }

func (s *State) applyPage(round *Round, page *tablebackup.Page) {
	p := &s.Partitions[page.Partition]
	p.Reading = p.readingBefore(page, s.Complete)
	if page.Through != p.Position {
		p.Position, p.LoggedClock = page.Through, page.Clock
	}
	if !page.More {
		p.Reading = round.readingOf(page)
	}
	if page.Gap != "" {
		p.Skipped = s.Rounds
		s.beginGap(topology.PartitionID(page.Partition) + ": " + page.Gap)
	}
}

// stepClock ends the times of the old clock. Those of the new one begin with the next complete round.
//
// Suppose that the clock is set back by 60 s between the rounds at 100 s and 101 s. The old clock may have shown up to
// 101 s, and the new one may have begun at 40 s. Each gets a gap for that second, so that a reader finds all times from
// 40 s to 101 s twice. A step forward also leaves times that neither clock has shown.
func (s *State) stepClock(round *Round) (decided []span) {
	if from, step := s.Decided, round.ClockStep; !from.IsZero() {
		oldEnd, newStart := round.End.Add(-step), from.Add(step)
		cause := fmt.Sprintf("the archiver's clock was set back by %v", -step.Round(time.Millisecond))
		if step > 0 {
			cause = fmt.Sprintf("the archiver's clock was set forward by %v", step.Round(time.Millisecond))
			oldEnd = earlier(oldEnd, newStart)
			decided = append(decided, s.gap(oldEnd, newStart, cause))
			decided[0].IsSkipped = true
		}
		decided = append(decided, s.gap(from, oldEnd, cause), s.gap(newStart, round.Start, cause))
		decided[len(decided)-1].Stepped = s.Rounds
	}
	s.Stepped, s.Decided = s.Rounds, round.Start
	s.Complete, s.Changed, s.Uncertain = time.Time{}, time.Time{}, nil
	return decided
}

// complete decides the period since the last complete round, and then lets later ones start from a new export.
func (s *State) complete(round *Round) (decided []span) {
	from, to := s.Decided, round.Start
	switch {
	case from.IsZero() || !from.Before(to):
	case s.Origin == "":
		decided = append(decided, s.gap(from, to, s.Cause))
	case s.Complete.IsZero():
		decided = append(decided, s.gap(from, to, "the archiver's clock was set while it was behind"))
	case s.Uncertain != nil && s.Uncertain.From.Before(to):
		uncertain := s.gap(s.Uncertain.From, earlier(s.Uncertain.To, to), s.Uncertain.Cause)
		if from.Before(uncertain.From) {
			decided = append(decided, s.restorable(from, uncertain.From))
		}
		if decided = append(decided, uncertain); uncertain.To.Before(to) {
			decided = append(decided, s.restorable(uncertain.To, to))
		}
	default:
		decided = append(decided, s.restorable(from, to))
	}
	s.Complete = later(from, to)
	s.Decided = s.Complete
	if s.Uncertain != nil && s.Uncertain.To.After(s.Complete) { // The round itself was slow.
		rest := Period{From: later(s.Uncertain.From, s.Complete), To: s.Uncertain.To}
		s.Uncertain = &Gap{Period: rest, Cause: s.Uncertain.Cause}
	} else {
		s.Uncertain = nil
	}
	if round.Exported != nil && round.Exported.After >= s.Interrupted {
		s.addSource(*round.Exported)
		if s.Origin != "" && s.Uncertain == nil {
			decided = append(decided, s.restorable(to, to))
		}
	}
	return decided
}

func (s *State) gap(from, to time.Time, cause string) span {
	gap := Gap{Period: Period{From: from, To: to}, Cause: cause}
	return span{Gap: gap, First: s.Rounds, Last: s.Rounds, Stepped: s.Stepped}
}

func (s *State) restorable(from, to time.Time) span {
	result := s.gap(from, to, "")
	result.Origin, result.Sources = s.Origin, s.Sources
	s.Restorable = to
	return result
}

// addSource ends the gap unless a partition has skipped entries during the export.
func (s *State) addSource(added Source) {
	all := append(slices.Clone(s.Sources), added)
	if added.IsFull() {
		all = []Source{added}
	}
	isNeeded := make([]bool, len(all))
	for index := range s.Partitions {
		isNeeded[sourceOf(all, index)] = true
	}
	s.Sources = nil // The spans share the old slice.
	for i, source := range all {
		if isNeeded[i] || source.IsFull() { // A full backup also has the settings, the custom data and the store.
			s.Sources = append(s.Sources, source)
		}
	}
	if len(s.partitionsWithoutSource()) == 0 {
		s.Origin, s.Cause = cmp.Or(s.Origin, added.File), ""
	}
}

func (s *State) partitionsWithoutSource() (indexes []int) {
	for index, p := range s.Partitions {
		if i := sourceOf(s.Sources, index); i < 0 || s.Sources[i].After < p.Skipped {
			indexes = append(indexes, index)
		}
	}
	return indexes
}

const (
	// fullBackupInterval bounds the changes that a restore must read, and lets the operator delete files by age.
	fullBackupInterval = 24 * time.Hour
	// incompleteBackupInterval applies while a state machine cannot be restored from the sources.
	incompleteBackupInterval = time.Hour
)

// NeededExport returns the export that should start now, without its file, or nil. The last round must be complete, so
// that the archive has a position in every log.
func (s *State) NeededExport() *Source {
	needed := &Source{After: s.Rounds, Began: s.Time}
	if len(s.Sources) == 0 {
		return needed
	}
	age := s.Time.Sub(s.Sources[0].Began).Abs() // The clock may have been set back.
	lacking := s.partitionsWithoutSource()
	switch {
	case len(lacking) > 0 && len(lacking) < len(s.Partitions):
		needed.Partitions = lacking // That ends the gap sooner than a full backup, even if one is due.
		return needed
	case len(lacking) > 0 || age >= fullBackupInterval || (s.IsIncomplete() && age >= incompleteBackupInterval):
		return needed
	}
	return nil
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// fits reports whether apply can take a round from a file.
func (s *State) fits(round *Round) bool {
	count := len(s.Partitions)
	if round.Interruption != "" {
		count = round.Partitions
	}
	isOutside := func(page tablebackup.Page) bool { return page.Partition < 0 || page.Partition >= count }
	lacksFullBackup := round.Exported != nil && !round.Exported.IsFull() && len(s.Sources) == 0 &&
		round.Exported.After >= s.Interrupted
	return 0 <= count && count <= maxPartitions && !slices.ContainsFunc(round.Pages, isOutside) && !lacksFullBackup
}

// maxPartitions is more than any cluster has. It bounds the memory for a malformed file.
const maxPartitions = 1 << 20
