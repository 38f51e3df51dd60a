package stats

import (
	"math"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

func TestNodeReport_MatchesTheGoldenFile(t *testing.T) {
	type exchange struct {
		Request  reportRequest
		Response nodeReport
	}
	request := reportRequest{MinVersion: 7, VersionOnly: true, Compare: "carts"}
	golden.JSON(t, "testdata/v5-report.json", map[string]exchange{ReportProtocol: {request, nodeReport{
		WindowSeconds: 10, Tables: []tableReport{{LogBytes: 9}}, Partitions: []tableapi.PartitionStats{{}},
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
