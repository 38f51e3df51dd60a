package flags_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/custom-data/flags"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// fakeCluster implements flags.Cluster by applying commands directly to a topology.
type fakeCluster struct {
	t     *topology.Topology
	index uint64
}

func newFakeCluster() *fakeCluster {
	return &fakeCluster{t: &topology.Topology{ClusterID: "c", Version: 1}, index: 1}
}

func (m *fakeCluster) Snapshot() *clusterkit.Topology { return m.t.Public() }

func (m *fakeCluster) commit(cmd fsm.Command) {
	m.index++
	m.t, _ = fsm.Apply(m.t, m.index, fsm.Entry{Commands: []fsm.Command{cmd}})
}

func (m *fakeCluster) SetCustomData(_ context.Context, key string, value []byte) error {
	m.commit(fsm.PutData{Key: key, Value: value})
	return nil
}

func (m *fakeCluster) CompareAndSetCustomData(_ context.Context, key string, version uint64, value []byte) error {
	before := m.t.Version
	m.commit(fsm.PutData{Key: key, Value: value, IfVersion: &version})
	if m.t.Version == before {
		return clusterkit.ErrConflict
	}
	return nil
}

func (m *fakeCluster) DeleteCustomData(_ context.Context, key string) error {
	m.commit(fsm.DeleteData{Key: key})
	return nil
}

// The share of users with a flag is close to Percent. A user keeps the flag when Percent grows.
// Two flags select their users independently.
func TestFor_PercentageRollout(t *testing.T) {
	t.Parallel()
	const users = 5000
	both := 0
	for percent := 0; percent <= 100; percent += 10 {
		f, more := flags.Flag{Enabled: true, Percent: percent}, flags.Flag{Enabled: true, Percent: min(percent+7, 100)}
		on := 0
		for i := range users {
			user := fmt.Sprint("user-", i)
			has, _ := f.For("a", user)
			if has {
				on++
			}
			if still, why := more.For("a", user); has && !still {
				t.Fatalf("%s lost the flag when its share grew: %s", user, why)
			}
			if other, _ := f.For("b", user); percent == 50 && has && other {
				both++
			}
		}
		if share := float64(on) / users * 100; share < float64(percent)-2 || share > float64(percent)+2 {
			t.Errorf("the flag is on for %.1f%% of users, want about %d%%", share, percent)
		}
	}
	if both < users/4-users/50 || both > users/4+users/50 {
		t.Errorf("%d of %d users have both 50%% flags, want about a quarter", both, users)
	}
	if on, _ := (&flags.Flag{Percent: 100, Users: []string{"ada"}}).For("a", "ada"); on {
		t.Error("a disabled flag is on, want off")
	}
	if on, _ := (&flags.Flag{Enabled: true, Users: []string{"ada"}}).For("a", "ada"); !on {
		t.Error("the flag is off for a listed user, want on")
	}
}

func TestFlags_CreateUpdateDelete(t *testing.T) {
	t.Parallel()
	m := newFakeCluster()
	f := flags.New(m)
	ctx := t.Context()
	if f.On("a", "ada") {
		t.Error("a flag that does not exist is on")
	}
	if _, err := f.Get("a"); !errors.Is(err, flags.ErrNotFound) {
		t.Errorf("Get of a missing flag: got %v, want ErrNotFound", err)
	}
	if err := f.CompareAndPut(ctx, "a", 0, flags.Flag{Enabled: true, Percent: 100}); err != nil {
		t.Fatal(err)
	}
	if err := f.CompareAndPut(ctx, "a", 0, flags.Flag{}); !errors.Is(err, clusterkit.ErrConflict) {
		t.Errorf("second create: got %v, want ErrConflict", err)
	}
	r, err := f.Get("a")
	if err != nil || !f.On("a", "ada") {
		t.Errorf("Get = %+v, %v; want a flag that is on", r, err)
	}
	if err := f.CompareAndPut(ctx, "a", r.Version, flags.Flag{Enabled: true, Percent: 5}); err != nil {
		t.Error(err)
	}
	if err := f.CompareAndPut(ctx, "a", r.Version, flags.Flag{}); !errors.Is(err, clusterkit.ErrConflict) {
		t.Errorf("write with a stale version: got %v, want ErrConflict", err)
	}
	if err := f.Put(ctx, "b", flags.Flag{}); err != nil {
		t.Error(err)
	}
	if all, err := f.All(); err != nil || len(all) != 2 || all[0].Name != "a" || all[0].Percent != 5 ||
		all[1].Name != "b" {
		t.Errorf("All = %+v, %v; want a at 5%% and b", all, err)
	}
	if err := f.Delete(ctx, "a"); err != nil || f.On("a", "ada") {
		t.Errorf("Delete: got error %v, want nil and the flag off", err)
	}
	if err := m.SetCustomData(ctx, flags.Prefix+"bad", []byte("[]")); err != nil {
		t.Fatal(err)
	}
	if _, err := f.All(); err == nil || !strings.Contains(err.Error(), "flags/bad") {
		t.Errorf("All with an invalid value: got %v, want an error that names the key", err)
	}
}

func TestPut_RejectsInvalidFlags(t *testing.T) {
	t.Parallel()
	f := flags.New(newFakeCluster())
	for want, put := range map[string]func() error{
		"name":    func() error { return f.Put(t.Context(), "No Such Name", flags.Flag{}) },
		"percent": func() error { return f.Put(t.Context(), "a", flags.Flag{Percent: 101}) },
		"users":   func() error { return f.Put(t.Context(), "a", flags.Flag{Users: make([]string, 1001)}) },
	} {
		if err := put(); !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrInvalid that names %s", err, want)
		}
	}
}
