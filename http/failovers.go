package http

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// maxFailoverPartitions limits the partitions that GET /failovers lists for one failover.
const maxFailoverPartitions = 1024

// serveFailovers serves GET /failovers: the failovers that this node has witnessed or inherited, newest first.
func (h *Handler) serveFailovers(w http.ResponseWriter, r *http.Request) error {
	failovers, _ := h.node.Failovers().ChangedSince(0)
	list := httpjson.FailoverList{Node: h.node.ID(), Since: h.config.Started, Failovers: []httpjson.Failover{}}
	if len(failovers) == failover.MaxFailovers || len(failovers) > 0 && failovers[0].At.Before(list.Since) {
		list.Since = failovers[0].At
	}
	from, to, err := parsePage(r, len(failovers))
	if err != nil {
		return err
	}
	slices.Reverse(failovers)
	failovers = failovers[from:to]
	elements := 0
	for _, f := range failovers {
		elements += len(listedPartitions(f))
	}
	if err := h.throttleElements(r, elements); err != nil {
		return err
	}
	for _, f := range failovers {
		list.Failovers = append(list.Failovers, describeFailover(f))
	}
	writeJSON(w, http.StatusOK, list)
	return nil
}

func listedPartitions(f failover.Failover) []failover.Partition {
	return f.Partitions[:min(len(f.Partitions), maxFailoverPartitions)]
}

// describeFailover adds the partitions to the result of summarizeFailover.
func describeFailover(f failover.Failover) httpjson.Failover {
	out := summarizeFailover(f)
	for _, p := range listedPartitions(f) {
		out.Partitions = append(out.Partitions, httpjson.FailoverPartition{
			ID: topology.PartitionID(p.Index), OldPrimary: p.OldPrimary, NewPrimary: p.NewPrimary,
		})
	}
	return out
}

// failoverEvidence says what proves each cause. See detectFailure in package rebalance.
var failoverEvidence = map[failover.Cause]string{
	failover.Cause(topology.DownCrash):     "its kernel closed its connections",
	failover.Cause(topology.DownSilence):   "its lease expired",
	failover.Cause(topology.DownRestarted): "a new process replaced it",
	failover.Cause(topology.DownStopped):   "it announced its stop",
	failover.CauseQuorumLost:               "no quorum renewed the lease of this node",
	failover.CauseCutOff:                   "the other nodes marked this node as down while it had no lease",
}

func summarizeFailover(f failover.Failover) httpjson.Failover {
	isTimed := f.MeasuredBy != ""
	return httpjson.Failover{
		Text: failoverText(f), Node: f.Node, Version: f.Version, At: f.At,
		Cause: string(f.Cause), Evidence: failoverEvidence[f.Cause],
		MeasuredBy: f.MeasuredBy, Origin: string(f.Origin), Bound: string(f.Bound()),
		DetectedSeconds:   optionalSeconds(f.Detected, isTimed),
		CommittedSeconds:  optionalSeconds(f.Committed, isTimed && !f.AwaitsQuorum),
		ServedSeconds:     optionalSeconds(f.Served, f.IsServed),
		ReplicatedSeconds: optionalSeconds(f.Replicated, f.IsReplicated),
		OngoingSeconds:    optionalSeconds(f.Elapsed, !f.IsServed),
		PartitionCount:    f.PartitionCount, RefusingCount: f.Refusal.Count(), OfflineCount: f.Refusal.Offline,
	}
}

// optionalSeconds returns d in seconds with six decimals, or nil if d is not known.
func optionalSeconds(d time.Duration, known bool) *float64 {
	if !known {
		return nil
	}
	return new(float64(d.Microseconds()) / 1e6)
}

// failoverText returns one line such as "node-3 (crash): 5 partitions served again after 21ms".
func failoverText(f failover.Failover) string {
	switch {
	case f.AwaitsQuorum:
		return fmt.Sprintf("no quorum: %s has reached none for %v so far", f.MeasuredBy, roundForDisplay(f.Elapsed))
	case f.Cause == failover.CauseCutOff:
		return fmt.Sprintf("cut off: %s reached no quorum for %v, and the other nodes marked it as down",
			f.MeasuredBy, roundForDisplay(f.Served))
	case f.Cause == failover.CauseQuorumLost:
		return fmt.Sprintf("no quorum for %v: %s", roundForDisplay(f.Committed), stageText(f))
	}
	return fmt.Sprintf("%s (%s): %s", f.Node, f.Cause, stageText(f))
}

// stageText says how far the partitions of a failover have come.
func stageText(f failover.Failover) string {
	partitions := partitionsText(f.PartitionCount)
	switch {
	case f.Refusal.Count() > 0:
		return fmt.Sprintf("%s, for %v so far", refusalText(f.Refusal, f.PartitionCount), roundForDisplay(f.Elapsed))
	case !f.IsServed:
		return partitions + " not confirmed yet"
	}
	var relation string
	switch {
	case f.Bound() == failover.BoundUpper:
		relation = "within"
	case f.Origin == failover.OriginQuorumLost:
		relation = "after about"
	case f.Origin == failover.OriginConnectionClosed && f.IsLate:
		relation = "probably within"
	case f.Origin == failover.OriginConnectionClosed:
		relation = "after"
	case f.IsLate: // The node has observed neither the start nor the end.
		return partitions + " served again after an unknown time"
	default:
		relation = "after at least"
	}
	text := fmt.Sprintf("%s served again %s %v", partitions, relation, roundForDisplay(f.Served))
	if f.IsReplicated {
		text += fmt.Sprintf(", fully replicated %s %v", relation, roundForDisplay(f.Replicated))
	}
	return text
}

// roundForDisplay keeps at least two significant digits of a duration of 1 ms or more.
func roundForDisplay(d time.Duration) time.Duration {
	switch {
	case d < 10*time.Millisecond:
		return d.Round(100 * time.Microsecond)
	case d < time.Second:
		return d.Round(time.Millisecond)
	}
	return d.Round(100 * time.Millisecond)
}

// collectFailovers emits the number and the duration of the failovers.
func (s scrape) collectFailovers(byCause map[failover.Cause]failover.Totals) {
	labels := []string{"cause"}
	duration := prometheus.NewDesc("clusterkit_failover_duration_seconds",
		"Time until all partitions accepted writes again. It counts from the closed connections of a crashed "+
			"process, and from the last contact with a silent node or with a lost quorum.", labels, nil)
	for cause, totals := range byCause {
		s.send(prometheus.CounterValue, "failovers_total", "Node failures that interrupted partitions, and losses "+
			"of quorum that have ended. Every surviving node counts the same failover.",
			float64(totals.Failovers), labels, []string{string(cause)})
		s.out <- prometheus.MustNewConstHistogram(
			duration, totals.Served, totals.Sum.Seconds(), totals.Buckets(), string(cause))
	}
}
