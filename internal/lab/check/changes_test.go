package check

import (
	"context"
	"testing"
	"time"
)

func (c mapClient) Set(_ context.Context, key, value string) error {
	c.values[key] = value
	return nil
}

func (c mapClient) Delete(ctx context.Context, key string) error { return c.Set(ctx, key, "") }

// twoRounds creates key-1 to key-3. Its second round overwrites key-1, deletes key-2 and creates key-6.
func twoRounds(t *testing.T) (*Changes, mapClient) {
	t.Helper()
	changes, store := new(Changes), mapClient{values: make(map[string]string)}
	for i := range 6 {
		err := changes.Make(t.Context(), store)
		if err == nil && i == 2 {
			_, _, err = changes.Verify(t.Context(), store, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return changes, store
}

func TestChanges_ExcusesOnlyTheLossOfARecentChange(t *testing.T) {
	for _, test := range []struct {
		name, key, value string
		excusable        bool
	}{
		{"a lost overwrite", "key-1", "value-1", true},
		{"a lost delete", "key-2", "value-2", true},
		{"a lost new key", "key-6", "", true},
		{"a lost key of an earlier round", "key-3", "", false},
		{"an overwritten key that has vanished", "key-1", "", false},
		{"the value of another key", "key-6", "value-3", false},
	} {
		for _, mayLose := range []bool{false, true} {
			changes, store := twoRounds(t)
			acknowledged := store.values[test.key]
			store.values[test.key] = test.value
			excuse := func(string, time.Time) bool { return mayLose }
			made, lost, err := changes.Verify(t.Context(), store, excuse)
			if (err == nil) != (mayLose && test.excusable) || err == nil && (made != 3 || lost != 1) {
				t.Errorf("%s, mayLose %t: got %d of %d lost, and the error %v", test.name, mayLose, lost, made, err)
			}
			if err != nil {
				continue
			}
			store.values[test.key] = acknowledged
			if _, _, err := changes.Verify(t.Context(), store, excuse); err == nil {
				t.Errorf("%s has returned unnoticed", test.name)
			}
		}
	}
}
