package main

import (
	"cmp"
	"context"
	"io"
	"math"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// getTableReport fetches GET /tables.
func (a apiClient) getTableReport(ctx context.Context) (report tableapi.TableReport, err error) {
	if err := a.get(ctx, "tables", nil, &report); err != nil {
		return report, err
	}
	if report.Tables == nil {
		return report, a.unexpectedJSON("tables")
	}
	return report, nil
}

// tableListCmd lists the tables.
type tableListCmd struct {
	apiClient
	outputFlags
}

// Run prints the list.
func (c *tableListCmd) Run(e *env) error {
	report, err := c.getTableReport(e.ctx)
	if err != nil {
		return err
	}
	warnOfMissingNodes(e.stderr, report.Unreachable)
	warnOfOutdatedSizes(e.stderr, report.Tables...)
	switch {
	case c.wantsJSON():
		return printJSON(e.stdout, report.Tables)
	case len(report.Tables) == 0:
		safePrintf(e.stderr, "There are no tables to show. A program declares them with replica.New.\n")
		return nil
	}
	w := tabwriter.NewWriter(e.stdout, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "TABLE\tKIND\tCODEC\tTTL\tKEYS\tSIZE\tREQUESTS/S\tP99\tDECLARED BY\n")
	for _, t := range report.Tables {
		safePrintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", t.Name, kindOf(t), formatCodec(t.Codec),
			formatDefaultTTL(t.TTLSeconds), formatKeys(t), about(formatBytes(t.Bytes)),
			formatRate(t.RequestsPerSecond), formatLatency(t.P99Seconds), formatNodeCount(len(t.DeclaredBy)))
	}
	return w.Flush()
}

func warnOfMissingNodes(out io.Writer, nodes []tableapi.MissingNode) {
	for _, node := range nodes {
		safePrintf(out, "warning: the figures do not include %s: %s\n", node.ID, node.Error)
	}
}

func warnOfOutdatedSizes(out io.Writer, tables ...tableapi.TableStats) {
	if slices.ContainsFunc(tables, func(t tableapi.TableStats) bool { return t.SizeOutdated }) {
		safePrintf(out, "warning: a node is still counting, so the keys and sizes may be far off: ask again later\n")
	}
}

// formatBacklog returns, for example, "about 1,200 keys queued; the oldest has waited 1m30s".
func formatBacklog(backlog tableapi.ReconcileBacklog) string {
	if backlog.QueuedKeys == 0 {
		return "no keys queued"
	}
	wait := time.Duration(backlog.OldestWaitSeconds * float64(time.Second)).Round(100 * time.Millisecond)
	return about(formatKeyCount(int(backlog.QueuedKeys))) + " queued; the oldest has waited " + wait.String()
}

func formatCodec(name string) string { return cmp.Or(name, "unknown") }

func formatDefaultTTL(seconds float64) string {
	if seconds <= 0 {
		return "-"
	}
	return time.Duration(math.Round(seconds * float64(time.Second))).String()
}

func formatNodeCount(n int) string {
	switch n {
	case 0:
		return "no node"
	case 1:
		return "1 node"
	}
	return formatCount(n) + " nodes"
}
