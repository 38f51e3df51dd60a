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
