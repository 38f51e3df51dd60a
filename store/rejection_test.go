package store_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

func TestHealth_ExplainsWhyAFollowerRejectsData(t *testing.T) {
	const meaning = "a constraint spans keys or the schemas differ"
	errDuplicate := errors.New("duplicate address")
	errRejected := fmt.Errorf("%w: %w", clusterkit.ErrInvalid, errDuplicate)
	for name, test := range map[string]struct {
		ofApply, ofLoad error
		isAway          bool // during the write, so that the change arrives in a catch-up
		wantsMeaning    bool
	}{
		"a change":          {ofApply: errRejected, ofLoad: errDuplicate, wantsMeaning: true},
		"a catch-up":        {ofApply: errRejected, ofLoad: errDuplicate, isAway: true, wantsMeaning: true},
		"a copy":            {ofApply: errDuplicate, ofLoad: errRejected, wantsMeaning: true},
		"a broken database": {ofApply: errDuplicate, ofLoad: errDuplicate},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				_, follower := l.roles(0)
				key := l.keyIn(0, "customer")
				fail := func(ofApply, ofLoad error) {
					errorOf := map[string]error{"Apply": ofApply, "Load": ofLoad}
					l.databases[follower].Intercept(
						func(_ context.Context, method string, partition int, changes []store.Change) error {
							if hasPartition(0, partition, changes) {
								return errorOf[method]
							}
							return nil
						})
				}
				expectProblem := func(method string, wantsMeaning bool) {
					t.Helper()
					l.awaitProblem(follower, "store method "+method)
					for _, p := range l.Node((follower + 1) % 3).Health().Problems {
						text := p.String()
						if !strings.HasPrefix(text, "store method "+method) {
							continue
						}
						if strings.Contains(text, meaning) != wantsMeaning || strings.Contains(text, key) ||
							!strings.Contains(text, errDuplicate.Error()) {
							t.Errorf("health says %q, want the error, no key, and the meaning: %v", text, wantsMeaning)
						}
					}
				}

				l.fill("old")
				fail(test.ofApply, test.ofLoad)
				if test.isAway {
					l.stop(follower)
				}
				l.mustWrite(key, "ada@example.com")
				if test.isAway {
					l.start(follower)
				}
				expectProblem("Apply", errors.Is(test.ofApply, clusterkit.ErrInvalid))
				time.Sleep(5 * time.Minute) // By now only the copies fail.
				expectProblem("Load", test.wantsMeaning)

				// Once the replica has returned, another fault does not get the old explanation.
				l.databases[follower].Repair()
				l.awaitHealth()
				l.await("no problem is left", time.Minute, func() bool {
					return len(l.Node((follower+1)%3).Health().Problems) == 0
				})
				fail(errDuplicate, errDuplicate)
				l.mustWrite(key, "grace@example.com")
				expectProblem("Load", false)
				l.databases[follower].Repair()
			})
		})
	}
}
