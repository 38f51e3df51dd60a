package archive

import (
	"cmp"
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
//
// Suppose that round 60 has reached the end of every log, from 14:00:00.0 to 14:00:00.1. Complete, Decided and
// Restorable are then 14:00:00.0. If a partition does not respond in the next five rounds, those three stay as they
// are, and only Time and Changed advance. Round 66 is complete again, and decides all six seconds.
type State struct {
	// Rounds is the number of the last round, counted from 1.
	Rounds uint64 `json:"rounds"`
	// Time is when that round has ended.
	Time time.Time `json:"time"`

	// What the cluster looks like:

	// Version is the topology version for the next request. It is 0 if that must ask where the logs end.
	Version uint64 `json:"version"`
	// Revision bounds the revisions and the fencing tokens that the cluster has issued.
	Revision uint64 `json:"revision"`
	// Catalog is the newest one.
	Catalog Catalog `json:"catalog"`
	// Store is the last Response.Store that was not empty.
	Store string `json:"store"`
	// Partitions is empty before the first round, after an interruption, and in a cluster without tables.
	Partitions []partition `json:"partitions"`

	// What a restore starts from, and what it lacks; see fault.go:

	// Sources has a full backup, and then the later exports that are still needed, oldest first. It is empty until the
	// first full backup after an interruption has ended.
	Sources []Source `json:"sources"`
	// Events has the tables that were dropped or replaced since that backup began, by name.
	Events map[string]pastEvent `json:"events,omitempty"`
	// Interrupted is the last round with an Interruption. An export from before it is useless.
	Interrupted uint64 `json:"interrupted"`
	// Disturbed is the last round in which a partition has lost writes or a table was replaced, or 0.
	Disturbed uint64 `json:"disturbed,omitempty"`
	// Origin is empty while any table or partition has a gap. Otherwise it is the file of the source that was the
	// newest when the last gap ended.
	Origin string `json:"origin"`
	// Cause says why the current gap has begun. It is empty unless Origin is.
	Cause string `json:"cause"`

	// How far the archive reaches, by the archiver's clock; see span.go:

	// Stepped is the last round before which that clock was set, or 0.
	Stepped uint64 `json:"stepped"`
	// Complete is the Start of the last round that has reached the end of every log. The archive has read every write
	// that was acknowledged before. It is zero if no such round has come since the clock was set.
	Complete time.Time `json:"complete"`
	// Decided is where the next span begins. It equals Complete unless that is zero, and is then the Start of the round
	// Stepped.
	Decided time.Time `json:"decided"`
	// Restorable is the newest moment to which all tables can be restored, or zero.
	Restorable time.Time `json:"restorable"`
	// Omitted concerns the entries that the last complete round has read, but whose times follow Decided. A restore of
	// Decided omits them. It is the earliest time at which one can have been written, if that precedes Decided.
	// Otherwise it is zero.
	Omitted time.Time `json:"omitted,omitzero"`
	// Changed is the time of the newest change. To save work, it is updated only when undecided could depend on it.
	Changed time.Time `json:"changed"`
	// Uncertain has the moments after Complete that cannot be restored because the times of some entries are too
	// inexact. It is nil if there are none.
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
	// Skipped is the last round whose entries may be missing or lost. Only a later export continues with the archived
	// ones. Until that has ended, Cause says why.
	Skipped uint64  `json:"skipped"`
	Cause   string  `json:"cause,omitempty"`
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

// earliestTimeOf returns the earliest time at which an entry of the next round can have been written.
func (s *State) earliestTimeOf(page *tablebackup.Page, entry tablebackup.LogEntry) time.Time {
	if page.Partition >= len(s.Partitions) { // The archive begins.
		return s.Complete
	}
	last := s.Partitions[page.Partition].readingBefore(page, s.Complete)
	return later(s.Complete, last.Earliest.Add(max(entry.Clock-last.Clock, 0)))
}

// omittedBy returns the value of Omitted after the next round, which must be complete.
func (s *State) omittedBy(round *Round) (omitted time.Time) {
	for i := range round.Pages {
		page := &round.Pages[i]
		for entry := range tablebackup.UnpackLog(page.Entries) { // NextRound has checked them.
			if !round.timeOf(page, entry).After(round.Start) {
				continue
			}
			if earliest := s.earliestTimeOf(page, entry); earliest.Before(cmp.Or(omitted, round.Start)) {
				omitted = earliest
			}
			break // The other entries of the page were written later.
		}
	}
	return omitted
}

// apply advances the state by a result of NextRound, and returns the periods that the round has decided.
func (s *State) apply(round *Round) (decided []span) {
	if round.IsComplete {
		s.Omitted = s.omittedBy(round)
	}
	s.Rounds++
	s.Version, s.Revision = round.Version, max(s.Revision, round.Revision)
	s.Store = cmp.Or(round.Store, s.Store)
	if round.Catalog != nil {
		s.Catalog = *round.Catalog
	}
	if round.Interruption != "" {
		s.Interrupted, s.Sources, s.Partitions = s.Rounds, nil, make([]partition, round.Partitions)
		s.Events = nil
		s.beginGap(round.Interruption)
	}
	s.applyEvents(round)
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
	if round.End.After(cmp.Or(s.Omitted, s.Decided).Add(MaxLoss)) { // A complete round can end that late too.
		s.Changed = later(s.Changed, round.newestChange())
	}
	return decided
}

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
		s.skipEntries(page.Partition, s.Rounds, topology.PartitionID(page.Partition)+": "+page.Gap)
	}
}

// fits reports whether apply can take a round from a file.
func (s *State) fits(round *Round) bool {
	count := len(s.Partitions)
	if round.Interruption != "" {
		count = round.Partitions
	}
	isOutside := func(partition int) bool { return partition < 0 || partition >= count }
	hasOutsidePage := slices.ContainsFunc(round.Pages, func(p tablebackup.Page) bool { return isOutside(p.Partition) })
	lacksFullBackup := round.Exported != nil && !round.Exported.IsFull() && len(s.Sources) == 0 &&
		round.Exported.After >= s.Interrupted
	return 0 <= count && count <= maxPartitions && !hasOutsidePage && !slices.ContainsFunc(round.Lost, isOutside) &&
		!lacksFullBackup
}

// maxPartitions is more than any cluster has. It bounds the memory for a malformed file.
const maxPartitions = 1 << 20
