package check

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// fakeStore is a store in memory with at most one defect.
type fakeStore struct {
	cluster.Client
	defect string
	values map[string]string
}

func (s *fakeStore) Set(_ context.Context, key, value string) error {
	s.values[key] = value
	return nil
}

func (s *fakeStore) Transact(_ context.Context, _ string, keys []string, change func([]string)) error {
	runs := 1
	if s.defect == "repeated" {
		runs = 2
	}
	for range runs {
		values := make([]string, len(keys))
		for i, key := range keys {
			values[i] = s.values[key]
		}
		change(values)
		for i, key := range keys {
			if s.defect != "lost" && (s.defect != "partial" || i > 0) {
				s.values[key] = values[i]
			}
		}
	}
	return nil
}

func (s *fakeStore) Scan(_ context.Context, _ string, visit func(key, value string)) error {
	keys := slices.Sorted(maps.Keys(s.values))
	switch s.defect {
	case "omitted":
		keys = keys[1:]
	case "duplicate":
		keys = slices.Insert(keys, 0, keys[0])
	case "stale":
		s.values[keys[0]] = "0"
	}
	for _, key := range keys {
		visit(key, s.values[key])
	}
	return nil
}

func wantViolation(t *testing.T, name string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got %v, want %q", name, err, want)
	}
}

func TestBank_FindsDefects(t *testing.T) {
	for defect, want := range map[string]string{
		"none": "", "partial": "add up to", "lost": "is 0 after 1", "repeated": "is 2 after 1",
	} {
		store := &fakeStore{defect: defect, values: make(map[string]string)}
		bank := NewBank("tag", 1)
		rng := rand.New(rand.NewPCG(1, 1)) //#nosec G404 -- a reproducible test
		err := errors.Join(bank.Transfer(t.Context(), store, 0, rng), bank.Audit(t.Context(), store, 0), bank.Err())
		wantViolation(t, defect, err, want)
	}
}

func TestBank_FindsDefectsOfARestore(t *testing.T) {
	for changedKey, want := range map[string]string{
		"{tag}/unrelated": "", "{tag}/account-0": "tag add up to", "{other}/account-0": "other add up to",
		"{tag}/counter-0": "of the 1 earlier transfers", "{tag}/account-1/padding-0": "lacks 1 keys",
	} {
		bank := NewBank("tag", 1)
		store := &fakeStore{values: bank.Padding()}
		rng := rand.New(rand.NewPCG(1, 1)) //#nosec G404 -- a reproducible test
		err := bank.Transfer(t.Context(), store, 0, rng)
		store.values[changedKey] = "-5000"
		wantViolation(t, changedKey, errors.Join(err, bank.AuditRestored(t.Context(), store, bank.Committed())), want)
	}
}

func TestSequences_FindsScanDefects(t *testing.T) {
	for defect, want := range map[string]string{
		"none": "", "omitted": "omitted p/1", "duplicate": `"p/1" after "p/1"`, "stale": "p/1=0 after",
	} {
		store := &fakeStore{defect: defect, values: make(map[string]string)}
		sequences := NewSequences("p/", 1, 3)
		rng := rand.New(rand.NewPCG(1, 1)) //#nosec G404 -- a reproducible test
		var err error
		for range 100 {
			err = errors.Join(err, sequences.Write(t.Context(), store, 0, rng))
		}
		wantViolation(t, defect, errors.Join(err, sequences.Scan(t.Context(), store), sequences.Err()), want)
	}
}

func TestSequences_FindsSilentGaps(t *testing.T) {
	for events, want := range map[string]string{
		"3 synced 4 resync 9 synced 10": "",
		"synced 2":                      "p/1=2 after 0",
		"3 synced 5":                    "p/1=5 after 3",
		"3 synced 3":                    "p/1=3 after 3",
	} {
		sequences := NewSequences("p/", 1, 0)
		kinds := map[string]cluster.EventKind{"synced": cluster.EventSynced, "resync": cluster.EventResync}
		for event := range strings.FieldsSeq(events) {
			sequences.HandleEvent(cluster.Event{Kind: kinds[event], Key: "p/1", Value: event})
		}
		wantViolation(t, events, sequences.Err(), want)
	}
}

func TestSequences_FindsStalledWatch(t *testing.T) {
	sequences := NewSequences("p/", 1, 0)
	sequences.acknowledged["p/1"] = 1
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := sequences.WaitWatched(ctx)
	wantViolation(t, "stalled", err, "p/1=0, want 1")
}
