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
	// Tables has the tables that were dropped or replaced since the last round, and Lost has the partitions that may
	// have lost writes. The round's entries for those are unreliable.
	Tables []tableEvent `json:"tables,omitempty"`
	Lost   []int        `json:"lost,omitempty"`
	// IsComplete means that the round has reached the end of every log. Only such a round has Exported.
	IsComplete bool    `json:"is_complete,omitempty"`
	Exported   *Source `json:"exported,omitempty"`
	// Uncertain has the moments for which the times of the round's entries are too inexact, or is nil.
	Uncertain *Gap `json:"uncertain,omitempty"`
}

// EndsExport reports whether the archiver has no further use for its current export after it has stored the round.
func (r *Round) EndsExport() bool {
	isReplacement := func(event tableEvent) bool { return !event.IsDrop }
	return r.Exported != nil || r.Interruption != "" || slices.ContainsFunc(r.Tables, isReplacement)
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

// newestChange is newestEntry, but includes the changes that the round reports without their entries.
func (r *Round) newestChange() time.Time {
	skips := func(page tablebackup.Page) bool { return page.Gap != "" }
	if r.Interruption != "" || len(r.Tables)+len(r.Lost) > 0 || slices.ContainsFunc(r.Pages, skips) {
		return r.End
	}
	return r.newestEntry()
}

func (r *Round) readingOf(page *tablebackup.Page) reading {
	return reading{Earliest: r.Start, Latest: r.End.Add(-page.Age), Clock: page.Clock}
}

// Request returns the next request for changes.
func (s *State) Request() tablebackup.ChangesRequest {
	request := tablebackup.ChangesRequest{Version: s.Version, Continues: true}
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
	if round.Interruption != "" {
		return round, nil
	}
	round.Version = response.Version
	known := s.Partitions
	if response.Partitions != len(known) || s.Rounds == 0 {
		round.Interruption, round.Partitions = "the archive begins", response.Partitions
		known = make([]partition, response.Partitions)
	} else if err := s.addEvents(&round, &response); err != nil {
		return Round{}, err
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
		if err := s.addPage(&round, page, known[page.Partition]); err != nil {
			return Round{}, fmt.Errorf("the changes of partition %d: %w", page.Partition, err)
		}
	}
	if round.IsComplete {
		round.Exported = response.Exported
	}
	return round, nil
}

// addEvents adds what has happened since the last round, and what no log describes.
func (s *State) addEvents(round *Round, response *Response) error {
	if round.Store != "" {
		round.Tables = []tableEvent{{Cause: "the store is new, or a restore or a split may have changed it"}}
	}
	if response.Catalog != nil {
		round.Tables = append(round.Tables, s.tableEventsIn(response.Catalog)...)
	}
	if round.Lost = response.Lost; !s.fits(round) {
		return fmt.Errorf("the response names the unknown partitions %v", response.Lost)
	}
	return nil
}

// addPage adds a page to a round, unless it has no news.
func (s *State) addPage(r *Round, page *tablebackup.Page, known partition) error {
	last := known.Reading
	drift := r.readingOf(page).Latest.Sub(last.Latest) - (page.Clock - last.Clock)
	if page.Through == known.Position && page.Gap == "" && drift.Abs() <= clockTolerance && r.ClockStep == 0 {
		return nil
	}
	r.Pages = append(r.Pages, *page)
	var uncertain Period
	for entry, err := range tablebackup.UnpackLog(page.Entries) {
		if err != nil {
			return err
		}
		if from, to := s.earliestTimeOf(page, entry).Add(MaxLoss), r.timeOf(page, entry); from.Before(to) {
			uncertain = Period{From: earlier(cmp.Or(uncertain.From, from), from), To: later(uncertain.To, to)}
		}
	}
	if !uncertain.To.IsZero() {
		cause := topology.PartitionID(page.Partition) +
			" had an outage, or the archiver was away for long, so the times of its changes are uncertain"
		scope := Scope{Partitions: []int{page.Partition}}
		r.Uncertain = r.Uncertain.including(Gap{Period: uncertain, Cause: cause, Scope: scope})
	}
	return nil
}
