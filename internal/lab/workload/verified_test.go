package workload

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// faultyStore acknowledges every write, and applies it as often as repeats says.
type faultyStore struct {
	cluster.Client
	values  map[string]string
	repeats int
}

func (s *faultyStore) Get(_ context.Context, key string) (string, error) { return s.values[key], nil }

func (s *faultyStore) Set(_ context.Context, key, value string) error {
	for range s.repeats {
		s.values[key] = value
	}
	return nil
}

func (s *faultyStore) Deposit(_ context.Context, account, _ string) (int64, error) {
	balance, _ := strconv.ParseInt(s.values[account], 10, 64)
	balance += int64(s.repeats)
	s.values[account] = strconv.FormatInt(balance, 10)
	return balance, nil
}

func TestVerifiedKinds_FindLostAndRepeatedWrites(t *testing.T) {
	for _, c := range []struct {
		kind      string
		repeats   int
		wantError bool
	}{
		{"overwrite", 1, false},
		{"overwrite", 0, true},
		{"deposit", 1, false},
		{"deposit", 0, true},
		{"deposit", 2, true},
	} {
		kinds := Kinds()
		kind := kinds[slices.IndexFunc(kinds, func(k Kind) bool { return k.Name == c.kind })]
		store := &faultyStore{values: make(map[string]string), repeats: 1}
		plan := Plan{KeyCount: 1, ValueSize: 10, Acknowledged: new(check.Acknowledged)}
		_, operation, err := kind.Prepare(plan, store)
		if err != nil {
			t.Fatal(err)
		}
		firstErr := operation(t.Context(), &Op{Key: "key"})
		store.repeats = c.repeats
		secondErr := operation(t.Context(), &Op{Key: "key", Sequence: 1})
		err = errors.Join(firstErr, secondErr, plan.Acknowledged.Verify(t.Context(), store))
		if (err != nil) != c.wantError {
			t.Errorf("%s, applied %d times: got %v", c.kind, c.repeats, err)
		}
	}
}
