package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// catalogClient is a client of one table's record on a node's HTTP API.
type catalogClient struct {
	operationFlags
	Table string `arg:"" help:"Name of the table."`
}

var errEmptyTableName = errors.New(`the name of the table is empty: "clusterkit table list" shows the names`)

// describe fetches GET /tables/{table}.
func (c *catalogClient) describe(ctx context.Context) (table tableapi.TableDescription, _ error) {
	if c.Table == "" {
		return table, errEmptyTableName
	}
	if err := c.get(ctx, tablePath(c.Table), nil, &table); err != nil {
		return table, err
	}
	if table.Name != c.Table {
		return table, c.unexpectedJSON("tables")
	}
	return table, nil
}

// tableDescribeCmd shows one table.
type tableDescribeCmd struct{ catalogClient }

// Run prints the description.
func (c *tableDescribeCmd) Run(e *env) error {
	table, err := c.describe(e.ctx)
	if err != nil {
		return err
	}
	warnOfMissingNodes(e.stderr, table.Unreachable)
	warnOfOutdatedSizes(e.stderr, table.TableStats)
	if c.wantsJSON() {
		return printJSON(e.stdout, table)
	}
	return printTableDescription(e.stdout, table)
}

func printTableFigures(w io.Writer, table tableapi.TableStats) {
	safePrintf(w, "table\t%s\n", table.Name)
	safePrintf(w, "codec\t%s\n", formatCodec(table.Codec))
	safePrintf(w, "ttl\t%s\n", formatDefaultTTL(table.TTLSeconds))
	safePrintf(w, "wall-clock-ttl\t%t\n", table.WallClockTTL)
	safePrintf(w, "primary-only\t%t\n", table.PrimaryOnly)
	safePrintf(w, "keys\t%s\n", formatKeys(table))
	safePrintf(w, "size\t%s\n", about(formatBytes(table.Bytes)))
	if table.Reconcile != nil {
		safePrintf(w, "reconcile\t%s\n", formatBacklog(*table.Reconcile))
	}
}

func printTableDescription(out io.Writer, table tableapi.TableDescription) error {
	w := tabwriter.NewWriter(out, 0, 0, columnGap, ' ', 0)
	if table.Kind == tableapi.KindStateMachine {
		printMachineFigures(w, table)
	} else {
		printTableFigures(w, table.TableStats)
	}
	if table.Restoring {
		safePrintf(w, "restore\tunfinished; the table does not have the keys of the backup yet\n")
	}
	safePrintf(w, "declared by\t%s\n", cmp.Or(strings.Join(table.DeclaredBy, ", "), "no node"))
	if len(table.Type) == 0 {
		safePrintf(w, "type\tunknown until a node that declares the table starts\n")
	} else {
		safePrintf(w, "\nFIELD\tTYPE\n")
	}
	for _, path := range sortedKeys(table.Type) {
		safePrintf(w, "%s\t%s\n", path, table.Type[path])
	}
	printMachineReplicas(w, table.Replicas)

	nodesByDifference := make(map[string][]string)
	for _, node := range sortedKeys(table.Differences) {
		for _, difference := range table.Differences[node] {
			nodesByDifference[difference] = append(nodesByDifference[difference], node)
		}
	}
	if len(nodesByDifference) > 0 {
		safePrintf(w, "\nThese declarations differ from the record. "+
			"The recorded options apply until \"clusterkit table alter\" changes them.\n")
	}
	for _, difference := range sortedKeys(nodesByDifference) {
		safePrintf(w, "  %s: %s\n", strings.Join(nodesByDifference[difference], ", "), difference)
	}
	return w.Flush()
}

// tableAlterCmd changes the record of a table.
type tableAlterCmd struct {
	catalogClient
	TTL          *time.Duration `name:"ttl" placeholder:"DURATION" help:"Default TTL of later writes, or 0 for none."`
	PrimaryOnly  *bool          `help:"Acknowledge writes without waiting for the other replicas. Turn it off with =false."`
	WallClockTTL *bool          `name:"wall-clock-ttl" help:"Make the TTLs of later writes wall-clock deadlines. Turn it off with =false."`
	ResetFormat  bool           `help:"Forget the recorded type, so that the next node that starts records its own. The codec stays."`
}

// Help implements kong.HelpProvider.
func (*tableAlterCmd) Help() string {
	return "The recorded options override those that programs declare. The command returns when every active node " +
		"has applied the change, so all later writes get the new options. Existing keys keep their deadlines. " +
		"A state machine has no options, and accepts only --reset-format."
}

// Validate implements kong.Validatable.
func (c *tableAlterCmd) Validate() error {
	if c.change() == (tableapi.AlterRequest{}) {
		return errors.New("there is nothing to change: give --ttl, --primary-only, --wall-clock-ttl or --reset-format")
	}
	if c.TTL != nil && *c.TTL < 0 {
		return errors.New("--ttl is negative: use a duration such as 2h, or 0 for none")
	}
	return nil
}

func (c *tableAlterCmd) change() tableapi.AlterRequest {
	change := tableapi.AlterRequest{
		PrimaryOnly: c.PrimaryOnly, WallClockTTL: c.WallClockTTL, ResetFormat: c.ResetFormat,
	}
	if c.TTL != nil {
		change.TTL = new(c.TTL.String())
	}
	return change
}

// Run requests the change.
func (c *tableAlterCmd) Run(e *env) error {
	if c.Table == "" {
		return errEmptyTableName
	}
	return c.runOperation(e, tablePath(c.Table)+"/alter", c.change())
}

// tableDropCmd deletes a table.
type tableDropCmd struct {
	catalogClient
	Yes bool `short:"y" help:"Do not ask for confirmation. Required if standard input is not a terminal."`
}

// Help implements kong.HelpProvider.
func (*tableDropCmd) Help() string {
	return "Only a backup can undo a drop. The cluster refuses it while a node declares the table, even a node that " +
		"is down. Calls and watches of the table then fail, and the replicas free the disk space in the background. " +
		"For a state machine, they delete its log and its directories."
}

// Run drops the table that it has shown, and not a later one with the same name.
func (c *tableDropCmd) Run(e *env) error {
	if c.Table == "" {
		return errEmptyTableName
	}
	var created uint64
	if !c.Yes {
		table, err := c.describe(e.ctx)
		if err != nil {
			return err
		}
		if err := confirmDrop(e, table); err != nil {
			return err
		}
		created = table.Created
	}
	return c.runOperation(e, tablePath(c.Table)+"/drop", map[string]uint64{"created": created})
}

// confirmDrop shows what a drop would delete. It returns an error unless the user then types the table's name.
func confirmDrop(e *env, table tableapi.TableDescription) error {
	if len(table.DeclaredBy) > 0 {
		return fmt.Errorf("%s %q is declared by %q: restart those nodes with a program that does not declare it, "+
			"or remove them from the cluster", kindOf(table.TableStats), table.Name, table.DeclaredBy)
	}
	warnOfMissingNodes(e.stderr, table.Unreachable)
	warnOfOutdatedSizes(e.stderr, table.TableStats)
	contents := fmt.Sprintf("Table %q has about %s (about %s)",
		table.Name, formatKeyCount(int(table.Keys)), formatBytes(table.Bytes))
	if table.Kind == tableapi.KindStateMachine {
		contents = fmt.Sprintf("State machine %q has about %s of state", table.Name, formatBytes(table.Bytes))
	}
	safePrintf(e.stderr, "%s and %s requests per second. Only a backup can undo a drop.\n",
		contents, formatRate(table.RequestsPerSecond))
	if !e.interactive {
		return errors.New("a drop needs confirmation, and standard input is not a terminal: pass --yes")
	}
	safePrintf(e.stderr, "Type the name of the table to drop it: ")
	answer, err := bufio.NewReader(e.stdin).ReadString('\n')
	if err != nil {
		return fmt.Errorf("nothing was dropped: read the confirmation: %w", err)
	}
	if strings.TrimRight(answer, "\r\n") != table.Name {
		return errors.New("nothing was dropped, because the answer is not the name of the table")
	}
	return nil
}
