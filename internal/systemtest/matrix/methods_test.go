package matrix

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	// guestsPerRoom call at the same time, so that they share rounds. The odd ones are refused.
	guestsPerRoom = 8
	// roomPadding is large enough for the log to pack the changes of a round.
	roomPadding = 2 << 10

	errUnwelcome = replica.Error("the guest is unwelcome")
)

// rooms is what the feature "methods" adds to "tables". Each call first makes its key busy with calls of a method.
type rooms struct {
	t     *testing.T
	table *replica.Table[room]
	enter replica.Call[int, int]
}

type room struct {
	Guests  []int
	Padding string
}

func isUnwelcome(guest int) bool { return guest%2 == 1 }

// enter returns the number of guests. It changes the room even if it then fails.
func (r *room) enter(_ *replica.KeyState, guest int) (int, error) {
	r.Padding = strings.Repeat("x", roomPadding)
	r.Guests = append(r.Guests, guest)
	if isUnwelcome(guest) {
		r.Guests[0] = guest
		return 0, errUnwelcome
	}
	return len(r.Guests), nil
}

func declareMethods(p process) app {
	a := declareTables(p).(*tablesApp)
	table := replica.New[room](p.node, "rooms", replica.Options{})
	a.rooms = &rooms{t: p.t, table: table, enter: replica.Method(table, "enter", (*room).enter)}
	return a
}

// fill lets all guests enter the room of a key. It returns nil if each has been admitted or refused.
func (r *rooms) fill(ctx context.Context, key string) error {
	errs := make([]error, guestsPerRoom)
	var calls sync.WaitGroup
	for guest := range guestsPerRoom {
		calls.Go(func() {
			_, err := r.enter(ctx, key, guest)
			if err == nil && isUnwelcome(guest) {
				r.t.Errorf("guest %d has entered %s, although the method has failed", guest, key)
			}
			if !isUnwelcome(guest) || !errors.Is(err, errUnwelcome) {
				errs[guest] = checked(r.t, err)
			}
		})
	}
	calls.Wait()
	return withoutOutcome(errors.Join(errs...))
}

// isFull reports whether a room has all its welcome guests. It fails the test if a call has had an effect twice, or
// despite its error.
func (r *rooms) isFull(ctx context.Context, key string) (bool, error) {
	stored, err := r.table.Get(ctx, key)
	if errors.Is(checked(r.t, err), replica.ErrNotFound) {
		return false, nil
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(stored.Guests)))
	if len(distinct) < len(stored.Guests) || slices.ContainsFunc(distinct, isUnwelcome) {
		r.t.Errorf("%s has the guests %v, want each even one once", key, stored.Guests)
	}
	return len(distinct) == guestsPerRoom/2, err
}
