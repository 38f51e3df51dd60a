package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// topRows limits each list of "table top".
	topRows = 8
	// topBarWidth is the number of characters that show the rate of the busiest partition.
	topBarWidth = 24
	// clearScreen moves the cursor to the top left corner, and erases the screen.
	clearScreen = "\x1b[H\x1b[2J"
)

// getTableReport fetches GET /tables.
func (a apiClient) getTableReport(ctx context.Context) (report api.TableReport, err error) {
	if err := a.get(ctx, "tables", nil, &report); err != nil {
		return report, err
	}
	if report.Tables == nil {
		return report, a.notAPIError(a.Addr.base.JoinPath("tables"), unexpectedJSON)
	}
	return report, nil
}

// tableListCmd lists the tables.
type tableListCmd struct {
	apiClient
	outputFlags
	Names bool `help:"Print only the names, one per line."`
}

// Run prints the list.
func (c *tableListCmd) Run(e *env) error {
	report, err := c.getTableReport(e.ctx)
	if err != nil {
		return err
	}
	warnOfMissingNodes(e.stderr, report.Unreachable)
	switch {
	case c.wantsJSON():
		return printJSON(e.stdout, report.Tables)
	case c.Names:
		for _, table := range report.Tables {
			safePrintf(e.stdout, "%s\n", table.Name)
		}
		return nil
	case len(report.Tables) == 0:
		safePrintf(e.stderr, "There are no tables to show. A program declares them with replica.New.\n")
		return nil
	}
	w := tabwriter.NewWriter(e.stdout, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "TABLE\tKIND\tCODEC\tTTL\tKEYS\tSIZE\tREQUESTS/S\tP99\tDECLARED BY\n")
	for _, t := range report.Tables {
		safePrintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", t.Name, kindOf(t), formatCodec(t.Codec),
			formatDefaultTTL(t.TTLSeconds), formatKeys(t), formatBytes(t.Bytes), formatRate(t.RequestsPerSecond),
			formatLatency(t.P99Seconds), formatNodeCount(len(t.DeclaredBy)))
	}
	return w.Flush()
}

func warnOfMissingNodes(out io.Writer, nodes []api.MissingNode) {
	for _, node := range nodes {
		safePrintf(out, "warning: the figures do not include %s: %s\n", node.ID, node.Error)
	}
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

// tableTopCmd shows the load of tables, nodes and partitions.
type tableTopCmd struct {
	apiClient
	outputFlags
	Interval time.Duration `default:"2s" help:"Time between two reports."`
	Count    *uint         `short:"n" placeholder:"N" help:"Stop after N reports, or never if N is 0. Default: 0 on a terminal, and otherwise 1."`
}

// Help implements kong.HelpProvider.
func (*tableTopCmd) Help() string {
	return "Each list shows its busiest rows, and every node that is slow, full or missing. With -o json, each line " +
		"is a complete report."
}

// Validate implements kong.Validatable.
func (c *tableTopCmd) Validate() error {
	if c.Interval <= 0 {
		return errors.New("--interval is not positive: use a duration such as 2s")
	}
	return nil
}

// Run prints reports until it has printed enough or is interrupted. Only a failure of the first one ends it.
func (c *tableTopCmd) Run(e *env) error {
	var count uint
	switch {
	case c.Count != nil:
		count = *c.Count
	case !isTerminal(e.stdout):
		count = 1
	}
	for n := uint(1); ; n++ {
		report, err := c.getTableReport(e.ctx)
		switch {
		case e.ctx.Err() != nil:
			return nil
		case err != nil && (n == 1 || n == count):
			return err
		case err != nil:
			safePrintf(e.stderr, "%v\n", err)
		default:
			if err := c.printReport(e, report, count != 1); err != nil || n == count {
				return err
			}
		}
		if !wakeup.Sleep(e.ctx, c.Interval) {
			return nil
		}
	}
}

// printReport prints one report with a single write, so that a terminal does not flicker.
func (c *tableTopCmd) printReport(e *env, report api.TableReport, repeats bool) error {
	if c.wantsJSON() {
		return printJSONLine(e.stdout, report)
	}
	var out bytes.Buffer
	if repeats && canClearScreen(e.stdout) {
		out.WriteString(clearScreen)
	}
	safePrintf(&out, "%s, rates and percentiles of the last %.0f s\n\n", e.now().Format(time.TimeOnly),
		report.WindowSeconds)
	lists := []func(io.Writer, api.TableReport){printTopTables, printTopNodes, printTopPartitions}
	for _, printList := range lists {
		w := tabwriter.NewWriter(&out, 0, 0, columnGap, ' ', 0)
		printList(w, report)
		_ = w.Flush() // a buffer accepts every write
		out.WriteString("\n")
	}
	_, err := out.WriteTo(e.stdout)
	return err
}

// canClearScreen reports whether w is a terminal that understands clearScreen. The old Windows console does not.
func canClearScreen(w io.Writer) bool {
	isOldConsole := runtime.GOOS == "windows" && os.Getenv("WT_SESSION") == "" && os.Getenv("TERM") == ""
	return isTerminal(w) && os.Getenv("TERM") != "dumb" && !isOldConsole
}

// busiestFirst returns a copy of rows in the order of decreasing rate.
func busiestFirst[T any](rows []T, rate func(T) float64) []T {
	return slices.SortedStableFunc(slices.Values(rows), func(a, b T) int { return cmp.Compare(rate(b), rate(a)) })
}

func printTopTables(w io.Writer, report api.TableReport) {
	tables := busiestFirst(report.Tables, func(t api.TableStats) float64 { return t.RequestsPerSecond })
	safePrintf(w, "TABLE\tREADS/S\tWRITES/S\tERRORS/S\tP99\tKEYS\tSIZE\tWATCHERS\n")
	for _, t := range tables[:min(len(tables), topRows)] {
		safePrintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%d\n", t.Name, formatRate(t.ReadsPerSecond),
			formatRate(t.WritesPerSecond), formatRate(t.ErrorsPerSecond), formatLatency(t.P99Seconds),
			formatKeys(t), formatBytes(t.Bytes), t.Watchers)
	}
}

func printTopNodes(w io.Writer, report api.TableReport) {
	nodes := busiestFirst(report.Nodes, func(n api.NodeStats) float64 { return n.RequestsPerSecond })
	safePrintf(w, "NODE\tREQUESTS/S\tFSYNC P99\tLAG\tDISK\tFREE\tCONDITION\n")
	for i, n := range nodes {
		if i >= topRows && n.Condition == api.ConditionOK {
			continue
		}
		condition := string(n.Condition)
		if n.Reason != "" {
			condition += ": " + n.Reason
		}
		safePrintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", n.ID, formatRate(n.RequestsPerSecond),
			formatLatency(n.FsyncP99Seconds), formatLatency(n.ReplicationLagSeconds), formatBytes(n.DiskBytes),
			formatBytes(n.DiskFreeBytes), condition)
	}
	for _, n := range report.Unreachable {
		safePrintf(w, "%s\t-\t-\t-\t-\t-\tmissing: %s\n", n.ID, n.Error)
	}
}

func printTopPartitions(w io.Writer, report api.TableReport) {
	rate := func(p api.PartitionStats) float64 { return p.RequestsPerSecond }
	partitions := busiestFirst(report.Partitions, rate)
	safePrintf(w, "PARTITION\tPRIMARY\tKEYS\tSIZE\tREQUESTS/S\t\n")
	for _, p := range partitions[:min(len(partitions), topRows)] {
		bar := ""
		if p.RequestsPerSecond > 0 {
			bar = strings.Repeat("#", int(p.RequestsPerSecond/partitions[0].RequestsPerSecond*topBarWidth+0.5))
		}
		safePrintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", p.ID, cmp.Or(p.Primary, "none"), formatCount(p.Keys),
			formatBytes(p.Bytes), formatRate(p.RequestsPerSecond), bar)
	}
}
