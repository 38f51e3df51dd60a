package stats

import (
	"math"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

func TestNodeReport_MatchesTheGoldenFile(t *testing.T) {
	type exchange struct {
		Request  reportRequest
		Response nodeReport
	}
	request := reportRequest{MinVersion: 7, VersionOnly: true, Compare: "carts"}
	golden.JSON(t, "testdata/v5-report.json", map[string]exchange{ReportProtocol: {request, nodeReport{
		WindowSeconds: 10, Partitions: []tableapi.PartitionStats{{}},
		Tables: []tableReport{{
			LogBytes: 9, SizeOutdated: true,
			Reconcile: &tableapi.ReconcileBacklog{QueuedKeys: 3, OldestWaitSeconds: 1.5},
		}},
		Node:        tableapi.NodeStats{Full: true, Stalled: true},
		Differences: []string{"TTL"},
		Replicas: []tableapi.MachineReplica{{
			Applied: 1<<62 + 1, Problem: "a bug", FailedCommand: 1<<62 + 2,
			Copy: &tableapi.CopyStats{Machine: "ledger", Bytes: 5},
		}},
	}}})
}

func TestHistogram_Quantile(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		durations []time.Duration
		q, want   float64
	}{
		{nil, 0.99, 0},
		{[]time.Duration{0, 32 * time.Microsecond}, 1, 32e-6},
		{[]time.Duration{32*time.Microsecond + 1}, 1, 64e-6},
		{[]time.Duration{0, time.Millisecond}, 0.75, 768e-6},
		{[]time.Duration{time.Hour}, 0.99, bucketBound(boundedBuckets - 1)},
	} {
		var h histogram
		for _, d := range test.durations {
			h.observe(d)
		}
		if got := h.counts().quantile(test.q); math.Abs(got-test.want) > 1e-12 {
			t.Errorf("quantile(%v) of %v = %v, want %v", test.q, test.durations, got, test.want)
		}
	}
}

func TestLoadKey_IsTheKeyOrItsTag(t *testing.T) {
	t.Parallel()
	get := func(names ...string) (request protocol.Request) {
		for _, name := range names {
			request.Keys = append(request.Keys, protocol.Key{Table: "carts", Name: name})
		}
		return request
	}
	set := protocol.Write{Mutations: []protocol.Mutation{{Key: protocol.Key{Table: "carts", Name: "{acme}/a"}}}}
	for _, test := range []struct {
		request protocol.Request
		want    string
	}{
		{get("ann"), "ann"},
		{get("{acme}/a", "{acme}/b"), "acme"},
		{get("ann", "bob"), ""},
		{protocol.Request{Write: set}, "acme"},
		{protocol.Request{Write: protocol.Write{Scope: protocol.Key{Table: "ledger", Name: "ann"}}}, "ann"},
		{protocol.Request{Range: protocol.Range{Table: "carts", Prefix: "{acme}"}}, ""},
	} {
		if got := loadKey(&test.request); got != test.want {
			t.Errorf("%+v: got %q, want %q", test.request, got, test.want)
		}
	}
}

func TestIsLoad_OmitsWorkThatShouldNotMoveRoles(t *testing.T) {
	t.Parallel()
	known, unknown := &tableCounters{id: tableID{name: "carts", created: 7}}, &tableCounters{}
	for _, test := range []struct {
		name      string
		table     *tableCounters
		operation operation
		op        protocol.Op
		failure   failure
		want      bool
	}{
		{"scan", known, operationScan, protocol.OpScan, failureNone, true},
		{"overloaded", known, operationSet, protocol.OpWrite, failureOverloaded, true},
		{"denied", known, operationSet, protocol.OpWrite, failureDenied, false},
		{"watch", known, operationWatch, protocol.OpChanges, failureNone, false},
		{"backup", known, operationScan, protocol.OpExport, failureNone, false},
		{"restore", unknown, operationSet, protocol.OpWrite, failureNone, false},
	} {
		m := Measurement{table: test.table, operation: test.operation}
		if got := m.isLoad(test.op, test.failure); got != test.want {
			t.Errorf("%s: got %t, want %t", test.name, got, test.want)
		}
	}
}

func TestMergeReports_AddsBacklogsAndKeepsTheLongestWait(t *testing.T) {
	var responses []reportResponse
	for _, table := range []tableReport{
		{Reconcile: &tableapi.ReconcileBacklog{QueuedKeys: 5, OldestWaitSeconds: 2}},
		{Reconcile: &tableapi.ReconcileBacklog{QueuedKeys: 1, OldestWaitSeconds: 9}, SizeOutdated: true},
		{}, // a build without the Reconcile function
		{Reconcile: &tableapi.ReconcileBacklog{QueuedKeys: 4, OldestWaitSeconds: 3}},
	} {
		report := nodeReport{Tables: []tableReport{table}}
		responses = append(responses, reportResponse{node: &topology.Node{}, report: report})
	}
	var got tableapi.TableStats
	mergeReports(&topology.Topology{}, responses).setFigures(&got)
	want := tableapi.ReconcileBacklog{QueuedKeys: 10, OldestWaitSeconds: 9}
	if got.Reconcile == nil || *got.Reconcile != want || !got.SizeOutdated {
		t.Errorf("got %+v with the backlog %+v, want an outdated size and %+v", got, got.Reconcile, want)
	}
}

func TestPartitionSize_IsOutdatedOnlyIfOldAndChanged(t *testing.T) {
	estimate := partitionSize{checked: time.Now()}
	for _, test := range []struct {
		age    time.Duration
		writes uint64
		want   bool
	}{{time.Hour, 0, false}, {maxSizeAge, 1, false}, {maxSizeAge + 1, 1, true}} {
		current := partitionSize{checked: estimate.checked.Add(test.age), applied: replog.Position{Index: test.writes}}
		if got := estimate.isOutdated(current); got != test.want {
			t.Errorf("%+v: got %t", test, got)
		}
	}
}
