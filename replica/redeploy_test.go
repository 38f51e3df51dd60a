package replica

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// redeploy replaces a cluster of one node with a new one at the same address.
func redeploy[A any](l *lab.Lab[A]) {
	l.T.Helper()
	l.Stop(1)
	if err := os.RemoveAll(l.Dir(1)); err != nil {
		l.T.Fatal(err)
	}
	l.Start(1)
	l.Healthy()
}

// dialFollowing returns the table in a client that follows a new cluster. The lab closes the client.
func (l notesLab) dialFollowing() (*Table[string], *client.Client) {
	c := l.NewClient(client.WithFollowNewCluster(nil))
	table, err := Dial[string](c, "notes", Options{})
	must(l.T, err)
	return table, c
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
	_, errs["Update"] = table.Update(ctx, "{t}k", func(*string, *Tx) error { return nil })
	errs["Scan"] = errorOfFirst(table.Scan(ctx, ""))
	_, errs["DeletePrefix"] = table.DeletePrefix(ctx, "a")
	errs["Transact"] = Transact(ctx, c, "t", func(txn *Txn) error { return table.In(txn).Set("{t}k", "v") })
	return errs
}

func TestRedeploy_CallsReportOrFollowIt(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx := l.T.Context()
		staying, stayingClient := l.dial()
		defer stayingClient.Close()
		following, followingClient := l.dialFollowing()
		wantSuccess := func(c *client.Client, table *Table[string]) {
			for name, err := range everyCall(ctx, c, table) {
				if err != nil {
					l.T.Errorf("%s: %v", name, err)
				}
			}
		}
		wantSuccess(stayingClient, staying)
		wantSuccess(followingClient, following)
		redeploy(l.Lab)

		for name, err := range everyCall(ctx, stayingClient, staying) {
			wantClusterChanged(l.T, name, err)
			if !errors.Is(err, ErrUnavailable) {
				l.T.Errorf("%s: got %v, want ErrUnavailable too", name, err)
			}
		}
		if _, err := following.GetStale(ctx, "{t}k", time.Hour); !errors.Is(err, ErrNotFound) {
			l.T.Errorf("the first read in the new cluster: got %v, want ErrNotFound", err)
		}
		wantSuccess(followingClient, following)
	})
}

func TestRedeploy_CallNeverSpansBothClusters(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx, cancel := context.WithTimeout(l.T.Context(), time.Hour)
		defer cancel()
		table, c := l.dialFollowing()
		switchCluster := func() {
			redeploy(l.Lab)
			must(l.T, table.Set(ctx, "other", "new")) // The client has now followed.
		}

		err := Transact(ctx, c, "t", func(txn *Txn) error {
			if _, err := table.In(txn).Get("{t}k"); !errors.Is(err, ErrNotFound) {
				return err
			}
			switchCluster()
			return table.In(txn).Set("{t}k", "derived from the old cluster")
		})
		wantClusterChanged(l.T, "Transact", err)
		if _, err := table.Get(ctx, "{t}k"); !errors.Is(err, ErrNotFound) {
			l.T.Errorf("after the transaction: got %v, want ErrNotFound", err)
		}

		_, err = table.Update(ctx, "k", func(value *string, _ *Tx) error {
			switchCluster()
			*value = "derived from the old cluster"
			return nil
		})
		wantClusterChanged(l.T, "Update", err)

		l.fill("{s}", 20*firstPageRecords, "old")
		switched := false
		for entry, scanErr := range table.Scan(ctx, "{s}") {
			if err = scanErr; err == nil && entry.Value != "old" {
				l.T.Fatalf("the scan has returned %q from the new cluster", entry.Key)
			}
			if !switched {
				switched = true
				switchCluster()
				l.fill("{s}", 20*firstPageRecords, "new")
			}
		}
		wantClusterChanged(l.T, "Scan", err)
	})
}

func TestRedeploy_UncertainWriteIsNotRepeated(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx, cancel := context.WithTimeout(l.T.Context(), time.Hour)
		defer cancel()
		table, _ := l.dialFollowing()
		must(l.T, table.Set(ctx, "k", "first"))
		l.Net.Cut(lab.IP(1), lab.ClientIP)
		result := make(chan error)
		go func() { result <- table.Set(ctx, "k", "second") }()
		time.Sleep(10 * time.Second) // The client closes the silent connection, which loses the response.
		redeploy(l.Lab)
		l.Net.Heal()
		if err := <-result; !errors.Is(err, ErrUnknown) || !errors.Is(err, client.ErrClusterChanged) {
			l.T.Errorf("got %v, want ErrUnknown and ErrClusterChanged", err)
		}
		if value, err := table.Get(ctx, "k"); !errors.Is(err, ErrNotFound) {
			l.T.Errorf("the new cluster has %q, %v, want ErrNotFound", value, err)
		}
	})
}

func TestRedeploy_FollowingWatchesResync(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx := l.T.Context()
		table, _ := l.dialFollowing()
		watches := l.bothWatches(ctx, table)
		redeploy(l.Lab)
		must(l.T, l.table().Set(ctx, "k", "new"))
		for _, watch := range watches {
			defer watch.stop()
			if event := watch.nextEvent(); event.Type != EventResync {
				l.T.Fatalf("got %v %q, want EventResync", event.Type, event.Key)
			}
			watch.want(EventPut, "k", "new")
		}
	})
}

func TestRedeploy_ChecksTypeAgain(t *testing.T) {
	redeployed := false
	declare := func(node *clusterkit.ClusterKit) any {
		if redeployed {
			return New[int](node, "notes", Options{})
		}
		return New[string](node, "notes", Options{})
	}
	lab.Run(t, 1, true, declare, func(l *lab.Lab[any]) {
		table, err := Dial[string](l.NewClient(client.WithFollowNewCluster(nil)), "notes", Options{})
		if err := errors.Join(err, table.Set(l.T.Context(), "k", "text")); err != nil {
			l.T.Fatal(err)
		}
		redeployed = true
		redeploy(l)
		if err := table.Set(l.T.Context(), "k", "text"); !errors.Is(err, ErrTypeMismatch) {
			l.T.Errorf("got %v, want ErrTypeMismatch", err)
		}
	})
}
