package revert

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// windowBytes is the weight of the changes that a run plans at a time. A window ends between two groups once it has
// that weight including the old values, and within a group only if that alone is heavier.
const windowBytes = 4 << 20

// Options change a revert.
type Options struct {
	// Partial makes each change a transaction of its own. Without it, the input must have whole transactions.
	Partial bool
	// ByValue also reverts a row that has the listed value from a later write, whose effect is then lost. Values
	// alone can be ambiguous: if good writes have undone half of a transaction, it may look reverted to a second run,
	// which then continues with older changes.
	ByValue bool
	// Unverified also brings back a deleted row if nothing shows whether it has had a later change.
	Unverified bool
	// Archive, unless it is empty, replaces the directory that the lines were listed from.
	Archive string
	// DryRun sends no write, and assumes that each would succeed.
	DryRun bool
	// Now decides which wall-clock deadlines have passed.
	Now time.Time
	// Progress, unless it is nil, gets the number of changes that have an outcome. It runs on the caller's goroutine.
	Progress func(decided int)

	// Tests set the rest. Unless they are 0, these two replace tablebackup.MaxRevertRows and the constant windowBytes.
	maxRows, windowBytes int
	// observe, unless it is nil, gets each change with its outcome.
	observe func(*change)
}

// ErrLogsDenied means that the client may not read the cluster's logs.
var ErrLogsDenied = errors.New("the client may not read the logs")

// Cluster is the cluster to change.
type Cluster interface {
	// ID returns the cluster's ID.
	ID() string
	// Revert reads or writes rows. It must not repeat a write, because a row may be absent again for another reason. If
	// it cannot tell whether a write has succeeded, it reports a conflict.
	Revert(context.Context, *tablebackup.RevertRequest) (tablebackup.RevertResponse, error)
	// Changes reads the logs. If the error is ErrLogsDenied, the deleted rows are unverified.
	Changes(context.Context, tablebackup.ChangesRequest) (tablebackup.Changes, error)
}

// Result says how far a run has come.
type Result struct {
	// Counts has the number of changes with each outcome. After an error, it lacks those of the last requests.
	Counts map[Outcome]int
	// HasWritten means that a write was sent.
	HasWritten bool
	// Blindness, unless it is nil, is a reason for unverified rows that the operator may be able to remove.
	Blindness error
}

// Decided returns the number of changes that have an outcome.
func (r Result) Decided() (count int) {
	for _, n := range r.Counts {
		count += n
	}
	return count
}

// Run takes back the changes. It may be called once for an input. The cluster checks all tables before the first
// write. After an error, some changes remain, but no transaction is half reverted.
func Run(ctx context.Context, input *Input, cluster Cluster, options Options) (Result, error) {
	options.windowBytes = cmp.Or(options.windowBytes, windowBytes)
	r := &run{
		input: input, store: input.store, cluster: cluster, options: options,
		result: Result{Counts: make(map[Outcome]int)},
		history: history{
			input: input, cluster: cluster, archives: slices.Sorted(maps.Keys(input.archives)),
			isBlind: len(input.trailEnds) == 0 || input.OtherCluster(cluster.ID()) != "",
		},
	}
	if options.Archive != "" {
		r.history.archives = []string{options.Archive}
	}
	if input.incomplete != nil && !options.Partial {
		return r.result, input.incomplete
	}
	err := r.revertTags(ctx)
	r.result.Blindness = r.history.blindness
	return r.result, err
}

// run is the state of Run.
type run struct {
	input   *Input
	store   *store
	cluster Cluster
	options Options
	history history
	result  Result

	// window has the changes to revert next, and weight is theirs with the old values.
	window []*change
	weight int
}

// revertTags reverts one hash tag after the other. Two tags share no row and no transaction.
func (r *run) revertTags(ctx context.Context) error {
	var changes []*change // those of the current tag, or the first ones if it is large
	weight := 0
	endTag := func() error {
		if weight > r.options.windowBytes {
			return r.revertLargeTag(ctx, changes[0].tag())
		}
		r.add(changes)
		return r.endGroup(ctx)
	}
	for c, err := range r.store.changes(ctx, spaceInput.key(), nil) {
		if err == nil && len(changes) > 0 && !changes[0].sharesGroup(c) {
			err = endTag()
			changes, weight = nil, 0
		}
		if err != nil {
			return err
		}
		if weight <= r.options.windowBytes {
			changes, weight = append(changes, c), weight+c.weight()
		}
	}
	if err := endTag(); err != nil {
		return err
	}
	return r.revertWindow(ctx)
}

// add adds whole transactions to the window.
func (r *run) add(changes []*change) {
	r.window = append(r.window, changes...)
	for _, c := range changes {
		r.weight += c.weight() + c.OldBytes
	}
}

// endGroup reverts the window if that is full.
func (r *run) endGroup(ctx context.Context) error {
	if r.weight < r.options.windowBytes {
		return nil
	}
	return r.revertWindow(ctx)
}

// revertWindow gives each change of the window its outcome, and empties the window.
func (r *run) revertWindow(ctx context.Context) error {
	changes := r.window
	if r.window, r.weight = nil, 0; len(changes) == 0 {
		return nil
	}
	slices.SortFunc(changes, compareChanges)
	groups, rows := newGroups(changes, r.options)
	isLarge, prepare := changes[0].Group != 0, r.readRows
	if isLarge {
		prepare = r.loadRows
	}
	err := prepare(ctx, rows)
	// In each round, a group finishes, takes back a transaction, or uses up one of its maxConflicts.
	for len(groups) > 0 && err == nil {
		if groups, err = r.advance(ctx, groups); len(groups) > 0 && err == nil {
			err = r.history.catchUp(ctx)
		}
	}
	if err == nil && isLarge {
		err = r.saveRows(rows)
	}
	if err != nil {
		return err
	}
	return r.record(changes)
}

// readRows sets the records of rows that have all their changes in the window, and finds the gaps between those.
func (r *run) readRows(ctx context.Context, rows []*row) error {
	newest := make([]*change, len(rows))
	for i, row := range rows {
		newest[i] = row.newest().change
	}
	states, err := r.read(ctx, newest)
	if err == nil {
		err = r.history.catchUp(ctx)
	}
	for i := 0; i < len(rows) && err == nil; i++ {
		rows[i].rowRecord = newRowRecord(newest[i], states[i])
		for j, changes := 1, rows[i].changes; j < len(changes) && err == nil; j++ {
			changes[j-1].Gap, err = r.findGap(changes[j-1].change, changes[j].change)
		}
	}
	return err
}

// findGap returns the Gap of a change, given the row's next listed one.
func (r *run) findGap(c, next *change) (Outcome, error) {
	switch {
	case c.NewHash != next.OldHash || (next.Previous != 0 && next.Previous != c.Revision):
		return Overwritten, nil
	case next.Previous != 0 || c.NewHash != "":
		return 0, nil
	}
	// The next change is from a list that began later, and has found the row absent.
	reason, err := r.history.follows(c, next.Revision)
	return r.options.unlessAccepted(reason), err
}

// checkAbsence sets the absence of a row.
func (r *run) checkAbsence(row *row) (err error) {
	switch {
	case row.Delete != nil:
		row.absence, err = r.history.follows(row.Delete, 0)
	case row.State.Hash == "" && !row.IsIntact:
		row.absence = DeletedLater
	default:
		row.absence = 0
	}
	row.absence = r.options.unlessAccepted(row.absence)
	return err
}

// unlessAccepted returns 0 if the options override a reason to keep a row absent, and otherwise that reason.
func (o *Options) unlessAccepted(reason Outcome) Outcome {
	if o.Unverified && reason == Unverified {
		return 0
	}
	return reason
}

// record counts the outcomes, and stores the changes that stay.
func (r *run) record(changes []*change) error {
	for _, c := range changes {
		if r.result.Counts[c.Outcome]++; r.options.observe != nil {
			r.options.observe(c)
		}
		if !c.Outcome.IsLeft() {
			continue
		}
		if err := r.store.set(spaceLeft.key().number(c.Revision).row(c.row()), c); err != nil {
			return err
		}
	}
	if r.options.Progress != nil {
		r.options.Progress(r.result.Decided())
	}
	return nil
}
