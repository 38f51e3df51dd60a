#!/usr/bin/env bash
# Software: github.com/go-co-op/gocron/v2 v2.23.2; Go 1.26.
# Expected: a job with its own distributed locker runs only if it gets the lock, or NewJob rejects the locker.
# Observed: if the scheduler has an elector, it accepts the locker and never calls it. The job runs although the locker
#           refuses every request. Output: "elector: false, lock calls: 3, runs: 0" and
#           "elector: true, lock calls: 0, runs: 3".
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
)

type alwaysLeader struct{}

func (alwaysLeader) IsLeader(context.Context) error { return nil }

type busyLocker struct{ calls atomic.Int32 }

func (l *busyLocker) Lock(context.Context, string) (gocron.Lock, error) {
	l.calls.Add(1)
	return nil, errors.New("another process holds the lock")
}

func count(t *testing.T, options ...gocron.SchedulerOption) [2]int32 {
	scheduler, err := gocron.NewScheduler(options...)
	if err != nil {
		t.Fatal(err)
	}
	defer scheduler.Shutdown()
	var locker busyLocker
	var runs atomic.Int32
	task := gocron.NewTask(func() { runs.Add(1) })
	if _, err := scheduler.NewJob(gocron.DurationJob(time.Minute), task, gocron.WithDistributedJobLocker(&locker)); err != nil {
		t.Fatal(err)
	}
	scheduler.Start()
	time.Sleep(210 * time.Second)
	t.Logf("elector: %t, lock calls: %d, runs: %d", options != nil, locker.calls.Load(), runs.Load())
	return [2]int32{locker.calls.Load(), runs.Load()}
}

func TestFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if count(t) != [2]int32{3, 0} || count(t, gocron.WithDistributedElector(alwaysLeader{})) != [2]int32{0, 3} {
			t.Fatal("the behavior has changed")
		}
	})
}
GO
go mod init example.com/finding 2>/dev/null
go get github.com/go-co-op/gocron/v2@v2.23.2 2>/dev/null
go test -vet=off -v -timeout 1m .
