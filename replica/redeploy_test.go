package replica

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
)

// redeploy replaces a cluster of one node with a new one at the same address.
func redeploy[A any](l *lab[A]) {
	l.T.Helper()
	l.Stop(1)
	if err := os.RemoveAll(l.Dir(1)); err != nil {
		l.T.Fatal(err)
	}
	l.Start(1)
	l.Healthy()
}

// lastError skips the errors of an outage, and returns the error that ends the watch.
func (r eventReader) lastError() (last error) {
	r.l.T.Helper()
	for range 10 {
		event, err, ok := r.next()
		if !ok {
			return last
		}
		if err == nil {
			r.l.T.Fatalf("got %v %q, want an error", event.Type, event.Key)
		}
		last = err
	}
	r.l.T.Fatalf("the watch continues after %v", last)
	return nil
}

func wantClusterChanged(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, client.ErrClusterChanged) {
		t.Errorf("%s: got %v, want ErrClusterChanged", what, err)
	}
}

// everyCall makes one call of each kind, and returns their errors by name.
func everyCall(ctx context.Context, c *client.Client, table *Table[string]) map[string]error {
	errs := make(map[string]error)
	errs["Set"] = table.Set(ctx, "{t}k", "v")
	errs["SetMany"] = table.SetMany(ctx, map[string]string{"a": "1", "b": "2"})
	_, errs["Get"] = table.Get(ctx, "{t}k")
	_, errs["GetStale"] = table.GetStale(ctx, "{t}k", time.Hour)
	_, errs["GetMany"] = table.GetMany(ctx, "a", "b")
	_, errs["Update"] = table.Update(ctx, "{t}k", func(*string, *KeyState) error { return nil })
	errs["Scan"] = errorOfFirst(table.Scan(ctx, ""))
	_, errs["DeletePrefix"] = table.DeletePrefix(ctx, "a")
	errs["Transact"] = Transact(ctx, c, "t", func(txn *Txn) error { return table.In(txn).Set("{t}k", "v") })
	return errs
}

func TestRedeploy_CallsReportIt(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx := l.T.Context()
		staying, stayingClient := l.dial()
		defer stayingClient.Close()
		wantSuccess := func(c *client.Client, table *Table[string]) {
			for name, err := range everyCall(ctx, c, table) {
				if err != nil {
					l.T.Errorf("%s: %v", name, err)
				}
			}
		}
		wantSuccess(stayingClient, staying)
		redeploy(l.lab)

		for name, err := range everyCall(ctx, stayingClient, staying) {
			wantClusterChanged(l.T, name, err)
			if !errors.Is(err, ErrUnavailable) {
				l.T.Errorf("%s: got %v, want ErrUnavailable too", name, err)
			}
		}
		fresh, freshClient := l.dial()
		defer freshClient.Close()
		wantSuccess(freshClient, fresh)
	})
}

func TestRedeploy_UncertainWriteIsNotRepeated(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx, cancel := context.WithTimeout(l.T.Context(), time.Hour)
		defer cancel()
		table, c := l.dial()
		defer c.Close()
		must(l.T, table.Set(ctx, "k", "first"))
		l.Net.Cut(nodeIP(1), notesClientIP)
		result := make(chan error)
		go func() { result <- table.Set(ctx, "k", "second") }()
		time.Sleep(10 * time.Second) // The client closes the silent connection, which loses the response.
		redeploy(l.lab)
		l.Net.Heal()
		if err := <-result; !errors.Is(err, ErrUnknown) || !errors.Is(err, client.ErrClusterChanged) {
			l.T.Errorf("got %v, want ErrUnknown and ErrClusterChanged", err)
		}
		if value, err := l.table().Get(ctx, "k"); !errors.Is(err, ErrNotFound) {
			l.T.Errorf("the new cluster has %q, %v, want ErrNotFound", value, err)
		}
	})
}
