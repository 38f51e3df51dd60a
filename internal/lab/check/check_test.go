package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/topology"
)

func TestHistory_Check(t *testing.T) {
	timeout := errors.New("timeout")
	for name, test := range map[string]struct {
		writeErr error
		reads    []string
		want     error
	}{
		"fresh read":             {nil, []string{"new"}, nil},
		"lost write":             {nil, []string{""}, ErrNotLinearizable},
		"late unknown write":     {timeout, []string{"", "new"}, nil},
		"reverted unknown write": {timeout, []string{"new", ""}, ErrNotLinearizable},
		"visible rejected write": {cluster.ErrNotApplied, []string{"new"}, ErrNotLinearizable},
	} {
		h := NewHistory()
		_ = h.Write(0, "key", "new", func() error { return test.writeErr })
		for _, value := range test.reads {
			_, _ = h.Read(0, "key", func() (string, error) { return value, nil })
			_, _ = h.Read(0, "other", func() (string, error) { return "", nil })
		}
		if err := h.Check(time.Minute); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v\n%s", name, err, test.want, h)
		}
		if err := h.Save(t.TempDir() + "/history"); err != nil {
			t.Error(err)
		}
	}
}

func TestLedger_DetectsOverlappingClaims(t *testing.T) {
	claim := func(process string, sent, received int64, epoch uint64) Claim {
		return Claim{process, time.UnixMilli(sent), time.UnixMilli(received), map[string]uint64{"p": epoch}}
	}
	for name, test := range map[string]struct {
		claims []Claim
		want   string
	}{
		"in sequence":         {[]Claim{claim("a", 0, 1, 1), claim("b", 2, 3, 2), claim("a", 4, 5, 3)}, "<nil>"},
		"concurrent requests": {[]Claim{claim("b", 0, 5, 2), claim("a", 4, 6, 1)}, "<nil>"},
		"stale primary":       {[]Claim{claim("a", 0, 1, 1), claim("b", 2, 3, 2), claim("a", 4, 5, 1)}, "after b"},
		"shared epoch":        {[]Claim{claim("a", 0, 1, 1), claim("b", 2, 3, 1)}, "both a and b"},
	} {
		l := NewLedger()
		for _, c := range test.claims {
			l.AddClaim(c)
		}
		if got := fmt.Sprint(l.Err()); !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestLedger_DetectsDivergentTopologies(t *testing.T) {
	doc := func(version, epoch uint64, primary string) *api.Document {
		d := &api.Document{}
		d.Cluster.Version = version
		d.Cluster.PartitionMap.Partitions = map[string]api.PartitionDocument{
			"p": {Epoch: 1<<50 + epoch, PrimaryNode: primary},
		}
		return d
	}
	restarted := doc(3, 2, "")
	restarted.Cluster.Nodes = []api.NodeDocument{{ID: "a", Status: topology.NodeUnknown.String()}}
	l := NewLedger()
	for _, d := range []*api.Document{doc(1, 1, "a"), doc(1, 1, "a"), doc(2, 2, "b"), doc(3, 2, ""), restarted} {
		l.AddTopology("n", d)
	}
	if _, epochs := l.Counts(); l.Err() != nil || epochs != 2 {
		t.Errorf("consistent topologies: %v, %d epochs", l.Err(), epochs)
	}
	l.AddTopology("n", doc(2, 2, "c"))
	if len(l.violations) != 2 {
		t.Errorf("got %q, want a divergent version and a divergent primary", l.violations)
	}
}

type mapClient struct {
	cluster.Client
	values map[string]string
}

func (c mapClient) Get(_ context.Context, key string) (string, error) { return c.values[key], nil }

func TestAcknowledged_FindsMissingAndWrongValues(t *testing.T) {
	var a Acknowledged
	if a.Verify(t.Context(), mapClient{}) == nil {
		t.Error("Verify accepted a run without writes")
	}
	a.Add("kept", "1")
	a.Add("lost", "2")
	missing, err := a.Missing(t.Context(), mapClient{values: map[string]string{"kept": "1"}})
	if err != nil || !slices.Equal(missing, []string{"lost"}) {
		t.Errorf("got %v, %v", missing, err)
	}
	if a.Verify(t.Context(), mapClient{values: map[string]string{"kept": "1"}}) == nil {
		t.Error("Verify accepted an absent key")
	}
	if _, err := a.Missing(t.Context(), mapClient{values: map[string]string{"kept": "3"}}); err == nil {
		t.Error("a wrong value was accepted")
	}
}

func TestCompareContents(t *testing.T) {
	equal, unequal := map[string][]string{"p": {"a", "a"}}, map[string][]string{"p": {"a", "b"}}
	if err := compareContents(equal, 1); err != nil {
		t.Error(err)
	}
	if compareContents(unequal, 1) == nil || compareContents(equal, 2) == nil {
		t.Error("unequal contents or a missing partition were accepted")
	}
}
