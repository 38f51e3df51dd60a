package rows

import (
	"context"
	"fmt"
	"strings"
)

// feature is the first part of the name of a row.
type feature struct {
	name       string
	interfaces []string
	// count says what the number after the name counts. It is empty if the feature takes none.
	count           string
	isCountOptional bool
	hasNoValue      bool
	unit            string
	layout          layout
	// start prepares one sample. It is nil for idle, which makes no calls.
	start func(w *work, ctx context.Context) (job, error)
}

// layout says which clusters a feature needs. All rows with the zero layout share theirs.
type layout int

const (
	// bulk clusters have only the keys of the row, because one call handles all of them. A sample is one such call.
	bulk layout = iota + 1
	// partitioned clusters have as many partitions as the row's number says.
	partitioned
	// machine clusters run a state machine.
	machine
)

var (
	everywhere   = []string{Owner, Node, Client, HTTP, CLI}
	exceptCLI    = []string{Owner, Node, Client, HTTP}
	outside      = []string{Client, HTTP, CLI}
	clientOrHTTP = []string{Client, HTTP}
	onlyClient   = []string{Client}
	onlyCLI      = []string{CLI}
)

// features has the order in which rows use a cluster. A backup comes before the other bulk features, because it would
// include what they leave behind: a second table, or the history of etcd.
var features = []feature{
	{name: "get", interfaces: everywhere, count: "keys", isCountOptional: true, unit: "calls/s", start: (*work).get},
	{name: "getmany", interfaces: exceptCLI, count: "keys", unit: "keys/s", start: (*work).getMany},
	{name: "scan", interfaces: clientOrHTTP, count: "rows", unit: "rows/s", start: (*work).scan},
	{name: "set", interfaces: everywhere, count: "keys", isCountOptional: true, unit: "calls/s", start: (*work).set},
	{name: "txn", interfaces: clientOrHTTP, count: "keys", unit: "calls/s", start: (*work).transact},
	{name: "watch", interfaces: clientOrHTTP, count: "keys", unit: "events/s", start: (*work).watch},
	{name: "lock", interfaces: onlyClient, hasNoValue: true, unit: "calls/s", start: (*work).lockOwn},
	{name: "handover", interfaces: onlyClient, hasNoValue: true, unit: "calls/s", start: (*work).lockShared},

	{name: "ask", interfaces: onlyClient, unit: "calls/s", layout: machine, start: (*work).get},
	{name: "propose", interfaces: onlyClient, unit: "calls/s", layout: machine, start: (*work).set},

	bulkFeature("backup", onlyCLI, (*work).backup),
	bulkFeature("dump", onlyCLI, (*work).dump),
	bulkFeature("restore", onlyCLI, (*work).restore),
	bulkFeature("copy", onlyCLI, (*work).copy),
	bulkFeature("load", clientOrHTTP, (*work).load),
	bulkFeature("import", onlyCLI, (*work).importLines),
	bulkFeature("delete", outside, (*work).delete),

	partitionedFeature("idle", onlyClient, "% of a core", nil),
	partitionedFeature("status", []string{HTTP, CLI}, "calls/s", (*work).status),
	partitionedFeature("metrics", []string{HTTP}, "calls/s", (*work).metrics),
}

func bulkFeature(name string, interfaces []string, start func(*work, context.Context) (job, error)) feature {
	return feature{name: name, interfaces: interfaces, count: "rows", unit: "rows/s", layout: bulk, start: start}
}

func partitionedFeature(name string, interfaces []string, unit string, start func(*work, context.Context) (job, error),
) feature {
	return feature{
		name: name, interfaces: interfaces, count: "partitions", hasNoValue: true,
		unit: unit, layout: partitioned, start: start,
	}
}

func featureNames() string {
	var names []string
	for _, f := range features {
		if f.count != "" && !f.isCountOptional {
			f.name += "N"
		}
		names = append(names, f.name)
	}
	return strings.Join(names, ", ")
}

// clusterKey is equal for the rows that can share their clusters.
func (r Row) clusterKey() string {
	switch layout := r.feature().layout; layout {
	case bulk, partitioned:
		return fmt.Sprint(layout, r.Count, r.Bytes, r.Entries)
	default:
		return fmt.Sprint(layout)
	}
}
