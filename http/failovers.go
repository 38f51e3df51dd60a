package http

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/control/failover"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
	"github.com/skshohagmiah/clusterkit/topology"
)

// maxFailoverPartitions limits the partitions that GET /failovers lists for one failover.
const maxFailoverPartitions = 1024

// failoverList is the response of GET /failovers.
type failoverList struct {
	Node string `json:"node"`
	// Since is the time before which the node knows no failover.
	Since     time.Time           `json:"since"`
	Failovers []httpjson.Failover `json:"failovers"`
}

// serveFailovers serves GET /failovers: the failovers that this node has witnessed, newest first.
func (h *Handler) serveFailovers(w http.ResponseWriter, r *http.Request) error {
	failovers, _ := h.node.Failovers().ChangedSince(0)
	list := failoverList{Node: h.node.ID(), Since: h.config.Started, Failovers: []httpjson.Failover{}}
	if len(failovers) == failover.MaxFailovers {
		list.Since = failovers[0].AppliedAt
	}
	from, to, err := parsePage(r, len(failovers))
	if err != nil {
		return err
	}
	slices.Reverse(failovers)
	failovers = failovers[from:to]
	elements := 0
	for _, f := range failovers {
		elements += len(listedPromotions(f))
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

func listedPromotions(f failover.Failover) []failover.Promotion {
	return f.Promotions[:min(len(f.Promotions), maxFailoverPartitions)]
}

// describeFailover adds the partitions to the result of summarizeFailover.
func describeFailover(f failover.Failover) httpjson.Failover {
	out := summarizeFailover(f)
	for _, p := range listedPromotions(f) {
		out.Partitions = append(out.Partitions, httpjson.FailoverPartition{
			ID: topology.PartitionID(p.Partition), OldPrimary: f.Node, NewPrimary: p.Primary,
		})
	}
	return out
}

// failoverEvidence says what proves each cause. See detectFailure in package rebalance.
var failoverEvidence = map[topology.DownReason]string{
	topology.DownCrash:     "its kernel closed its connections",
	topology.DownSilence:   "its lease expired",
	topology.DownRestarted: "a new process replaced it",
	topology.DownStopped:   "it announced its stop",
}

func summarizeFailover(f failover.Failover) httpjson.Failover {
	isTimed := f.MeasuredBy != ""
	out := httpjson.Failover{
		Text: failoverText(f), Node: f.Node, Version: f.Version, At: f.AppliedAt,
		Cause: string(f.Cause), Evidence: failoverEvidence[f.Cause],
		MeasuredBy: f.MeasuredBy, Origin: string(f.Origin),
		DetectedSeconds:   optionalSeconds(f.Detected, isTimed),
		CommittedSeconds:  optionalSeconds(f.Committed, isTimed),
		ServedSeconds:     optionalSeconds(f.Served, f.IsServed),
		ReplicatedSeconds: optionalSeconds(f.Replicated, f.IsReplicated),
		PartitionCount:    len(f.Promotions), OfflineCount: f.Offline(),
	}
	switch {
	case f.Origin.PrecedesFailure():
		out.Bound = "upper"
	case f.IsLate:
		out.Bound = "none"
	case isTimed:
		out.Bound = "lower"
	}
	return out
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
	partitions := fmt.Sprintf("%d partitions", len(f.Promotions))
	if len(f.Promotions) == 1 {
		partitions = "1 partition"
	}
	text := fmt.Sprintf("%s (%s): ", f.Node, f.Cause)
	if offline := f.Offline(); offline > 0 {
		return text + fmt.Sprintf("%d of %s offline", offline, partitions)
	}
	if !f.IsServed {
		return text + partitions + " reassigned"
	}
	relation := "after at least"
	switch {
	case f.Origin.PrecedesFailure():
		relation = "within"
	case f.IsLate:
		relation = "probably within"
	case f.Origin == failover.OriginConnectionClosed:
		relation = "after"
	}
	text += fmt.Sprintf("%s served again %s %v", partitions, relation, roundForDisplay(f.Served))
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
func (s scrape) collectFailovers(byCause map[topology.DownReason]failover.Totals) {
	labels := []string{"cause"}
	duration := prometheus.NewDesc("clusterkit_failover_duration_seconds",
		"Time until all partitions of a failed primary were served again. It counts from the closed connections of "+
			"a crashed process, and from the last contact with a silent node.", labels, nil)
	for cause, totals := range byCause {
		s.send(prometheus.CounterValue, "failovers_total", "Failed primaries that this node has witnessed. "+
			"Every surviving node counts the same failover.",
			float64(totals.Failovers), labels, []string{string(cause)})
		s.out <- prometheus.MustNewConstHistogram(
			duration, totals.Served, totals.Sum.Seconds(), totals.Buckets(), string(cause))
	}
}
