package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"time"
)

// Archiver is a process of "clusterkit backup --follow". After a Kill, Start continues the same archive.
type Archiver struct {
	*Process
	// Dir is the archive.
	Dir string
}

// Period is a range of times in an archive. Only a gap has a Cause.
type Period struct {
	From, To time.Time
	Cause    string
}

// Timeline is the output of "clusterkit verify-backup": the periods that can be restored, and the gaps between them.
type Timeline struct{ Periods, Gaps []Period }

// StartArchiver starts an archiver that connects to the node, and waits for its first full backup. Its archive and its
// log are in dir. After success, the caller must kill it.
func (n *Node) StartArchiver(ctx context.Context, dir string) (*Archiver, error) {
	archive := filepath.Join(dir, "archive")
	process, err := n.StartCLI(ctx, filepath.Join(dir, "archiver.log"), "backup", "--follow", archive)
	if err != nil {
		return nil, err
	}
	a := &Archiver{Process: process, Dir: archive}
	if _, err := a.WaitRestorable(ctx, time.Now()); err != nil {
		return nil, errors.Join(err, a.Kill())
	}
	return a, nil
}

// WaitRestorable waits up to two minutes until the archive is intact, and can restore the given time or a later one.
// It reads the whole archive again and again, so do not call it during a measurement.
func (a *Archiver) WaitRestorable(ctx context.Context, at time.Time) (timeline Timeline, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	err = Poll(ctx, "the archiver whose log is "+a.Log, func() error {
		var stderr bytes.Buffer
		verify := Command(ctx, a.Args[0], "verify-backup", a.Dir, "--output", "json")
		verify.Stderr = &stderr
		output, err := verify.Output()
		if err != nil {
			return fmt.Errorf("verify-backup: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
		}
		timeline = Timeline{}
		if err := json.Unmarshal(output, &timeline); err != nil {
			return err
		}
		if count := len(timeline.Periods); count == 0 || timeline.Periods[count-1].To.Before(at) {
			return fmt.Errorf("the archive ends before %v: %+v", at, timeline)
		}
		return nil
	})
	return timeline, err
}

// RestoreArgs returns the arguments of the CLI that replace a cluster's data with a moment of the archive.
func (a *Archiver) RestoreArgs(at time.Time) []string {
	return []string{"restore", a.Dir, "--at", at.Format(time.RFC3339Nano), "--overwrite"}
}

// CheckNoGap returns an error that lists the gaps, if there are any.
func (t Timeline) CheckNoGap() error {
	if len(t.Gaps) > 0 {
		return fmt.Errorf("the archive has gaps: %+v", t.Gaps)
	}
	return nil
}
