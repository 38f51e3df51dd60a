package backup

// This file runs the archiver, "clusterkit backup --follow". Package archive makes its decisions, and writes its files.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// roundInterval is how many writes a disaster can take from the archive.
	roundInterval = time.Second
	// roundRetryInterval is the pause after a failure. It is short, because a restarted node has only its newest
	// entries, and keeps no others until it hears of the archiver.
	roundRetryInterval = 200 * time.Millisecond
	// appendRetryInterval is the pause after a failed write, as to a full disk. Each attempt fetches the backlog again.
	appendRetryInterval = 5 * time.Second
	// firstRoundTimeout is how long a round waits before it asks another node. It exceeds what a failover costs a
	// round. Later attempts get responseTimeout.
	firstRoundTimeout = 3 * time.Second
	// minExportPause and maxExportPause bound the pause after a failed export.
	minExportPause = time.Second
	maxExportPause = 5 * time.Minute
	// fileCheckInterval is how often the archiver checks that its files still exist.
	fileCheckInterval = time.Minute
	// reportInterval is how often it logs a fault that continues.
	reportInterval = time.Minute
	// maxClockOffset is the difference from a node's clock that gets a warning.
	maxClockOffset = archive.MaxLoss
)

var errAppend = errors.New("write to the archive")

// archiver is the state of "clusterkit backup --follow". Only its export runs concurrently with it.
type archiver struct {
	now    func() time.Time
	client adminclient.Batch
	// chosenAddr is that of --addr.
	chosenAddr adminclient.Address
	writer     *archive.Writer
	logger     *slog.Logger
	metrics    *archiverMetrics
	pace       pace

	// lastEnd is the End of the last stored round, and lastEndElapsed is the same moment with a monotonic clock.
	lastEnd, lastEndElapsed time.Time
	// failingSince is when the rounds have begun to fail or to miss partitions, and reported is when that was logged.
	failingSince, reported time.Time
	lastGapEnd             time.Time
	hasWarnedOfClock       bool
	hasNotedStore          bool
	// store is the value for Response.Store as of the topology version storeVersion.
	store        string
	storeVersion uint64

	// export is the one that runs, or whose result no round has taken yet. It is nil if there is none.
	export         *runningExport
	exportFailures int
	nextExport     time.Time
	// lostFile is the result of the last check of the files, which was at filesChecked.
	lostFile     error
	filesChecked time.Time
}

// runningExport writes a source of the archive. Its source and err may be read once done is closed.
type runningExport struct {
	cancel  context.CancelFunc
	running sync.WaitGroup
	done    chan struct{}
	source  archive.Source
	err     error
}

// FollowOptions configure Follow. Only MetricsAddr is optional.
type FollowOptions struct {
	// Dir is the directory of the archive.
	Dir string
	// MetricsAddr is the address at which to serve /metrics.
	MetricsAddr string
	// Now is the clock that gives the archive its times.
	Now    func() time.Time
	Logger *slog.Logger
}

// Follow writes an archive until ctx is done. Once it has started, it survives every error.
func Follow(ctx context.Context, client adminclient.Client, options FollowOptions) error {
	a := &archiver{
		now: options.Now, client: adminclient.Batch{Client: client}, chosenAddr: client.Addr,
		metrics: newArchiverMetrics(), logger: options.Logger,
	}
	var err error
	a.writer, err = archive.OpenWriter(options.Dir, func() (string, error) { return a.awaitCluster(ctx) })
	if err != nil {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // A signal is the regular way to stop.
		}
		return err
	}
	stopMetrics, err := a.metrics.serve(options.MetricsAddr)
	if err != nil {
		return errors.Join(err, a.writer.Close())
	}
	defer stopMetrics()
	a.logger.Info("the archiver has started", "dir", options.Dir, "cluster", a.client.ClusterID)
	for pause := time.Duration(0); wakeup.Sleep(ctx, pause); {
		pause = a.runRound(ctx)
	}
	a.stopExport()
	a.logger.Info("the archiver has stopped")
	return a.writer.Close()
}

// awaitCluster returns the cluster's ID. It waits for a node, but fails if one refuses the address or the credentials.
func (a *archiver) awaitCluster(ctx context.Context) (string, error) {
	for {
		id, err := a.client.PinCluster(ctx)
		if err == nil { // The first request may need no credentials.
			_, _, err = a.readChanges(ctx, tablebackup.ChangesRequest{})
		}
		_, isUnreachable := errors.AsType[*adminclient.UnreachableError](err)
		apiErr, hasResponded := errors.AsType[*adminclient.Error](err)
		isTemporary := isUnreachable || (hasResponded && apiErr.IsTemporary())
		if !isTemporary {
			a.failingSince = time.Time{}
			return id, err
		}
		a.reportFailure(err)
		if a.client.OtherAddrs = nil; !wakeup.Sleep(ctx, roundInterval) {
			return "", err
		}
	}
}

// runRound reads and stores one round, and returns the pause before the next.
func (a *archiver) runRound(ctx context.Context) time.Duration {
	started := time.Now()
	oldVersion := a.writer.State().Version
	round, hasMore, err := a.storeRound(ctx)
	switch {
	case ctx.Err() != nil:
		return 0
	case errors.Is(err, errAppend):
		a.reportFailure(err)
		return appendRetryInterval
	case err != nil:
		a.reportFailure(err)
		return roundRetryInterval
	case hasMore:
		return 0
	case !round.IsComplete:
		a.reportFailure(errors.New(`some partitions do not respond: see "clusterkit status"`))
		a.client.SwitchNode() // This one may be cut off from them.
	default:
		a.reportRecovery()
		a.checkFiles()
		a.startExport(ctx)
	}
	if round.Version != oldVersion {
		a.refreshAddresses(ctx)
	}
	return a.pace.nextInterval(started) - time.Since(started)
}

// storeRound asks for the next changes, and appends them. hasMore means that the next round is due now.
func (a *archiver) storeRound(ctx context.Context) (round archive.Round, hasMore bool, err error) {
	state := a.writer.State()
	response := archive.Response{Exported: a.finishedExport()}
	started := time.Now()
	request := state.Request()
	request.Reader = a.writer.Name()
	page, changes, err := a.readChanges(ctx, request)
	if err != nil {
		a.client.SwitchNode()
		return round, false, err
	}
	// Round(0) removes the monotonic clock, which would hide a step of the wall clock.
	ended, end := time.Now(), a.now().Round(0).UTC()
	response.Changes, response.Revision = changes, page.Revision
	response.Start, response.End = end.Add(-ended.Sub(started)), end
	if !a.lastEnd.IsZero() {
		response.ClockStep = end.Sub(a.lastEnd) - ended.Sub(a.lastEndElapsed)
	}
	response.Store = a.identifyStore(ctx, page)
	if round, err = state.NextRound(response); err != nil {
		return round, false, err
	}
	wasInGap := state.Origin == ""
	gaps, err := a.writer.Append(&round)
	if err != nil {
		return round, false, fmt.Errorf("%w: %w", errAppend, err)
	}
	a.lastEnd, a.lastEndElapsed = end, ended
	a.pace.add(round.Pages)
	if round.EndsExport() {
		a.stopExport()
	}
	if round.Exported != nil && round.Exported.IsFull() {
		a.lostFile, a.filesChecked = nil, time.Time{}
	}
	a.reportRound(&round, wasInGap, gaps)
	a.reportClock(changes.Time, end)
	return round, changes.More || (round.Interruption != "" && !round.IsComplete), nil
}

// readChanges makes one request for changes. A cluster without tables has none, but may have a store.
func (a *archiver) readChanges(
	ctx context.Context, request tablebackup.ChangesRequest,
) (page exportPage, _ tablebackup.Changes, err error) {
	client := a.client.Client
	if a.failingSince.IsZero() && len(a.client.OtherAddrs) > 0 {
		client.HeaderTimeout = firstRoundTimeout
	}
	var response struct {
		exportPage
		// Data hides exportPage.Data, which saves a second pass over megabytes.
		Data tablebackup.Changes `json:"data"`
	}
	err = client.Post(ctx, "backup/export", map[string]string{"from": request.Cursor()}, &response)
	page, changes := response.exportPage, response.Data
	if adminclient.HasCode(err, "no_tables") && request.Version == 0 {
		if err = client.Post(ctx, "backup/export", map[string]string{"from": ""}, &page); page.Store == "" {
			return page, tablebackup.Changes{}, err
		}
		err = errors.New("the cluster has just got its first table")
	}
	if err == nil {
		err = version.Only(tablebackup.Version).Check("the node's changes have format version", changes.Format)
	}
	return page, changes, err
}

// refreshAddresses learns of new nodes, because a long-running command may outlive all that it has known. It also asks
// if it knows no other node, because the cluster may have had only one.
func (a *archiver) refreshAddresses(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, roundInterval)
	defer cancel()
	fresh := adminclient.Batch{Client: a.client.Client}
	if _, err := fresh.PinCluster(ctx); err != nil || len(fresh.OtherAddrs) == 0 {
		return
	}
	if fresh.Addr != a.chosenAddr {
		fresh.OtherAddrs = append(fresh.OtherAddrs, a.chosenAddr)
	}
	a.client = fresh
}

// checkFiles notices that the operator deletes files too early, which needs a new full backup.
func (a *archiver) checkFiles() {
	if a.lostFile != nil || time.Since(a.filesChecked) < fileCheckInterval {
		return
	}
	a.filesChecked = time.Now()
	if a.lostFile = a.writer.CheckFiles(); a.lostFile != nil {
		a.logger.Error("the archive has lost a file that it needs, so a new full backup starts; "+
			"keep the files of at least two days", "error", a.lostFile)
	}
}

// startExport starts the export that the archive needs, unless one runs. The last round must be complete.
func (a *archiver) startExport(ctx context.Context) {
	state := a.writer.State()
	needed := state.NeededExport()
	if a.lostFile != nil {
		needed = &archive.Source{After: state.Rounds, Began: state.Time}
	}
	if needed == nil || a.export != nil || time.Now().Before(a.nextExport) {
		return
	}
	x := &exporter{client: &adminclient.Batch{Client: a.client.Client}, now: a.now}
	write := func(ctx context.Context) error {
		_, err := x.writeBackup(ctx)
		return err
	}
	if needed.IsFull() {
		a.logger.Info("a full backup has started")
	} else {
		a.logger.Info("an export of the partitions with a gap has started", "partitions", needed.Partitions)
		x.client.OtherAddrs = slices.Clone(a.client.OtherAddrs)
		selection := tablebackup.Selection{Partitions: needed.Partitions, Count: len(state.Partitions)}
		write = func(ctx context.Context) error { return x.writePartitions(ctx, selection) }
	}
	ctx, cancel := context.WithCancel(ctx)
	export := &runningExport{cancel: cancel, done: make(chan struct{})}
	export.running.Go(func() {
		defer close(export.done)
		var incomplete error
		export.source, export.err = a.writer.Export(*needed, func(out io.Writer) error {
			x.out = out
			err := write(ctx)
			if errors.Is(err, ErrIncomplete) {
				incomplete, err = err, nil
			}
			return err
		})
		if export.source.IsIncomplete = incomplete != nil; export.err == nil && incomplete != nil {
			a.logger.Error("a state machine cannot be restored until the next full backup", "error", incomplete)
		}
	})
	a.export = export
}

// finishedExport returns the result of an export that has succeeded, or nil. It schedules a failed one again.
func (a *archiver) finishedExport() *archive.Source {
	if a.export == nil {
		return nil
	}
	select {
	case <-a.export.done:
	default:
		return nil
	}
	if a.export.err == nil {
		a.exportFailures = 0
		return &a.export.source
	}
	a.exportFailures++
	pause := wakeup.Backoff(a.exportFailures, minExportPause, maxExportPause)
	a.nextExport = time.Now().Add(pause)
	a.logger.Error("an export has failed", "error", a.export.err, "retry_in", pause.Round(time.Second))
	a.stopExport()
	return nil
}

// stopExport ends the export, if there is one, and forgets its result.
func (a *archiver) stopExport() {
	if a.export != nil {
		a.export.cancel()
		a.export.running.Wait()
		a.export = nil
	}
}

// reportRound logs what a stored round has changed, and updates the metrics.
func (a *archiver) reportRound(round *archive.Round, wasInGap bool, gaps []archive.Gap) {
	state := a.writer.State()
	if round.ClockStep != 0 {
		a.logger.Warn("the clock of this host was set, so the times that it has skipped or repeated are a gap",
			"step", round.ClockStep.Round(time.Millisecond))
		a.metrics.gaps.Inc()
	}
	if !wasInGap && state.Origin == "" {
		a.logger.Warn("a gap has begun", "from", archive.FormatTime(state.Restorable), "cause", state.Cause)
		a.metrics.gaps.Inc()
	}
	for _, page := range round.Pages {
		if wasInGap && page.Gap != "" && round.Interruption == "" {
			a.logger.Warn("a partition has missed changes during the gap",
				"partition", topology.PartitionID(page.Partition), "cause", page.Gap)
		}
	}
	for _, gap := range gaps {
		isReported := wasInGap || state.Origin == "" || round.ClockStep != 0 || gap.From.Equal(a.lastGapEnd)
		if a.lastGapEnd = gap.To; !isReported {
			a.logger.Warn("the archive has a gap",
				"from", archive.FormatTime(gap.From), "to", archive.FormatTime(gap.To), "cause", gap.Cause)
			a.metrics.gaps.Inc()
		}
	}
	if round.Exported != nil {
		a.logger.Info("an export has ended", "file", round.Exported.File)
	}
	if wasInGap && state.Origin != "" {
		a.logger.Info("every moment from now on can be restored", "from", archive.FormatTime(state.Complete))
	}
	a.metrics.observe(state, a.lostFile == nil)
}

// reportFailure logs that the archive does not advance.
func (a *archiver) reportFailure(err error) {
	if a.failingSince.IsZero() || time.Since(a.reported) >= reportInterval {
		a.failingSince, a.reported = cmp.Or(a.failingSince, time.Now()), time.Now()
		a.logger.Warn("the archiver cannot advance, and keeps trying", "error", err)
	}
}

func (a *archiver) reportRecovery() {
	if !a.failingSince.IsZero() {
		a.logger.Info("the archiver has caught up", "after", time.Since(a.failingSince).Round(time.Millisecond))
		a.failingSince = time.Time{}
	}
}

// reportClock warns once if the operator would pass the wrong time to a restore. nodeTime may be zero.
func (a *archiver) reportClock(nodeTime, now time.Time) {
	offset := now.Sub(nodeTime)
	if !nodeTime.IsZero() && offset.Abs() > maxClockOffset && !a.hasWarnedOfClock {
		a.hasWarnedOfClock = true
		a.logger.Warn("the clock of this host differs from that of a node; the archive has the times of this host",
			"ahead_by", offset.Round(time.Millisecond))
	}
}

// identifyStore returns the value for Response.Store. It asks a node only if the topology has changed. It also says
// once that the archive lacks the changes of the program's own store.
func (a *archiver) identifyStore(ctx context.Context, page exportPage) string {
	if !page.OmitsOwnStore || page.Version == a.storeVersion {
		return a.store
	}
	ctx, cancel := context.WithTimeout(ctx, roundInterval)
	defer cancel()
	client := &adminclient.Batch{Client: a.client.Client}
	client.MinVersion = page.Version
	source, err := findStore(ctx, client)
	if err != nil {
		return a.store // The next round asks again.
	}
	note := "the archive does not include the program's own store, because that only uses the hooks"
	if a.storeVersion = page.Version; source != nil {
		a.store = fmt.Sprintf("%v, after the restore %q", source.Layout, source.LastRestore)
		note = "the store is only in the daily full backups, so a restore loses its writes since the last one"
	}
	if !a.hasNotedStore {
		a.hasNotedStore = true
		a.logger.Warn(note)
	}
	return a.store
}
