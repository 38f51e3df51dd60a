package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

type verifyCmd struct {
	apiClient
	outputFlags
}

// Help returns the detailed help text.
func (c *verifyCmd) Help() string {
	return "Every node reads its replicas from disk, and the replicas of each partition compare their checksums. " +
		"The tables keep serving, and damaged replicas repair themselves. The exit status is 1 if the command " +
		"found damage, even if that is repaired now, or if it could not check everything.\n\n" +
		"The replicas of a state machine compare their states if it has a Checksum method. A difference does not " +
		"repair itself, and also sets the exit status to 1. The command names the machines that it cannot compare."
}

// Run verifies the tables of the whole cluster, and prints the findings.
func (c *verifyCmd) Run(e *env) error {
	started := e.now()
	progress := e.startProgress()
	report, err := c.verify(e.ctx, func(r tableapi.VerifyReport) {
		progress.update("checked %d of %d partitions and read %s", r.Finished, r.Partitions, formatBytes(r.Bytes))
	})
	progress.clear()
	if err != nil {
		return err
	}
	if c.wantsJSON() {
		return errors.Join(printJSON(e.stdout, report), findingsError(report.Findings))
	}
	for _, finding := range report.Findings {
		printFinding(e.stdout, finding)
	}
	safePrintf(e.stdout, "Read %s of %d partitions in %s.\n",
		formatBytes(report.Bytes), report.Partitions, e.now().Sub(started).Round(time.Millisecond))
	for _, name := range report.UncomparedMachines {
		safePrintf(e.stdout, "The states of state machine %q were not compared: it uses WithoutChecksum, "+
			"or no running node declares it.\n", name)
	}
	switch {
	case len(report.Findings) > 0:
	case len(report.UncomparedMachines) > 0:
		safePrintf(e.stdout, "Everything else is intact and equal.\n")
	default:
		safePrintf(e.stdout, "All replicas are intact and equal.\n")
	}
	return findingsError(report.Findings)
}

// verify returns the last report of POST /verify, and passes the others to onProgress.
func (c *verifyCmd) verify(ctx context.Context, onProgress func(tableapi.VerifyReport)) (tableapi.VerifyReport, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	resp, err := c.connect().Send(ctx, http.MethodPost, c.Addr.Base.JoinPath("verify"), nil, nil)
	if err != nil {
		return tableapi.VerifyReport{}, err
	}
	defer func() { _ = resp.Body.Close() }()
	if contentType := resp.Header.Get("Content-Type"); contentType != "application/x-ndjson" {
		got := fmt.Sprintf("content type %q", contentType)
		return tableapi.VerifyReport{}, adminclient.NotAPIError(resp.Request.URL, got)
	}
	idle := time.AfterFunc(adminclient.StreamIdleTimeout, func() { cancel(adminclient.ErrStreamIdle) })
	defer idle.Stop()
	decoder := json.NewDecoder(io.LimitReader(resp.Body, adminclient.MaxResponseBytes))
	for {
		var report tableapi.VerifyReport
		if err := decoder.Decode(&report); err != nil {
			return tableapi.VerifyReport{}, fmt.Errorf(
				"the verification on %s did not finish: %w: run the command again",
				resp.Request.URL.Host, cmp.Or(context.Cause(ctx), err))
		}
		if report.Done {
			return report, nil
		}
		idle.Reset(adminclient.StreamIdleTimeout)
		onProgress(report)
	}
}

func printFinding(out io.Writer, finding tableapi.Finding) {
	subject := topology.PartitionID(finding.Partition)
	if finding.Node != "" {
		subject += " on " + finding.Node
	}
	if finding.Machine != "" {
		subject = fmt.Sprintf("state machine %q of %s", finding.Machine, subject)
	}
	state := string(finding.Kind)
	if finding.Repaired {
		state += ", now repaired"
	}
	safePrintf(out, "%s: %s: %s\n", subject, state, finding.Detail)
}

// findingsError describes the most serious finding and the next step. It returns nil if there are no findings.
func findingsError(findings []tableapi.Finding) error {
	open := make(map[tableapi.FindingKind]bool)
	for _, finding := range findings {
		if !finding.Repaired {
			open[finding.Kind] = true
		}
	}
	switch {
	case open[tableapi.FindingMismatch]:
		return errors.New(`some replicas differ without a majority: see docs/problems.md#mismatch`)
	case open[tableapi.FindingDiverged]:
		return errors.New(`the replicas of a state machine differ: see docs/problems.md#machine_differs`)
	case open[tableapi.FindingDamaged] || open[tableapi.FindingOutvoted]:
		return errors.New(`found damage whose repair is not confirmed: follow it with "clusterkit status"`)
	case len(open) > 0:
		return errors.New(`some data was not checked: try again when "clusterkit status" shows all replicas in sync`)
	case len(findings) > 0:
		return errors.New("found and repaired damage: check the disks and the memory of the affected nodes")
	}
	return nil
}
