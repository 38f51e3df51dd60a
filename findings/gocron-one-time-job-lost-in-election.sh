#!/usr/bin/env bash
# Software: github.com/go-co-op/gocron/v2 v2.23.2; Go 1.26.
# Expected: a one-time job that is due during a short election runs afterwards, or its error listener reports the miss.
# Observed: the scheduler asks the elector once. The job never runs, although the scheduler leads a second later, and
#           the listener is not called. Output: "runs: 0, reported errors: 0".
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and fails if the
# behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="-mod=mod -trimpath" CGO_ENABLED=0

cat >finding_test.go <<'GO'
package finding

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
)

type leaderFrom time.Time

func (l leaderFrom) IsLeader(context.Context) error {
	if time.Now().Before(time.Time(l)) {
		return errors.New("an election is in progress")
	}
	return nil
}

func TestFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		due := time.Now().Add(time.Minute)
		scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(leaderFrom(due.Add(time.Second))))
		if err != nil {
			t.Fatal(err)
		}
		defer scheduler.Shutdown()
		var runs, laterRuns, reported atomic.Int32
		report := func(uuid.UUID, string, error) { reported.Add(1) }
		listeners := gocron.WithEventListeners(gocron.AfterJobRunsWithError(report), gocron.AfterLockError(report))
		for at, counter := range map[time.Time]*atomic.Int32{due: &runs, due.Add(2 * time.Second): &laterRuns} {
			task := gocron.NewTask(func() { counter.Add(1) })
			if _, err := scheduler.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartDateTime(at)), task, listeners); err != nil {
				t.Fatal(err)
			}
		}
		scheduler.Start()
		time.Sleep(time.Hour)
		t.Logf("runs: %d, reported errors: %d", runs.Load(), reported.Load())
		if runs.Load() != 0 || reported.Load() != 0 || laterRuns.Load() != 1 {
			t.Fatal("the behavior has changed")
		}
	})
}
GO
go mod init example.com/finding 2>/dev/null
go get github.com/go-co-op/gocron/v2@v2.23.2 2>/dev/null
go test -vet=off -v -timeout 1m .
