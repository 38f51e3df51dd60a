package client

import (
	"encoding/json"
	"errors"
	"os"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
)

// goldenTopology returns the server's golden response for GET /cluster.
func goldenTopology(t testing.TB) []byte {
	t.Helper()
	b, err := os.ReadFile("../http/api/testdata/cluster.json")
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestParseRoutes_AcceptsServerResponse(t *testing.T) {
	t.Parallel()
	routes, err := parseRoutes(goldenTopology(t), "kv")
	if err != nil {
		t.Fatal(err)
	}
	if len(routes.Partitions) != 6 || len(routes.Nodes) != 4 || routes.Partitions[0].Primary.ID != "node-1" ||
		routes.Partitions[0].Primary.Addr != "127.0.0.1:7000" {
		t.Errorf("got %+v, want 6 partitions, 4 nodes and node-1 as the first primary", routes)
	}
	for i := range routes.Partitions {
		for _, r := range routes.Partitions[i].Replicas {
			if !r.Active || r == routes.Partitions[i].Primary {
				t.Errorf("%s: got replica %+v, want an active node other than the primary",
					routes.Partitions[i].ID, r)
			}
		}
	}
}

func TestNewRoutes_ListsActiveLearners(t *testing.T) {
	t.Parallel()
	var d api.Document
	if err := json.Unmarshal(goldenTopology(t), &d); err != nil {
		t.Fatal(err)
	}
	d.Cluster.Nodes = []api.NodeDocument{{ID: "a", Status: "active"}, {ID: "b", Status: "active"}, {ID: "down"}}
	d.Cluster.PartitionMap.Partitions["partition-0"] = api.PartitionDocument{
		Learners: []string{"a", "down"}, Lagging: []string{"b"},
	}
	routes, err := newRoutes(&d, "")
	if err != nil {
		t.Fatal(err)
	}
	if got := routes.Partitions[0].Learners; len(got) != 2 || got[0].ID != "a" || got[1].ID != "b" {
		t.Errorf("got %v, want a and b", got)
	}
}

func TestParseRoutes_OnlyAClusterIsIncompatible(t *testing.T) {
	t.Parallel()
	for body, wantPermanent := range map[string]bool{`{"format":2}`: false, `{"format":2,"cluster":{"id":"c"}}`: true} {
		_, err := parseRoutes([]byte(body), "kv")
		if _, permanent := errors.AsType[*permanentError](err); err == nil || permanent != wantPermanent {
			t.Errorf("%s: got %v, want an error with permanent = %v", body, err, wantPermanent)
		}
	}
}

// A client that guessed how to route could send a write to the wrong partition.
func TestNewRoutes_RejectsUnsupportedTopology(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*api.Document){
		"unknown hash":       func(d *api.Document) { d.HashConfig.Algorithm = "crc32" },
		"no hash":            func(d *api.Document) { d.HashConfig.Algorithm = "" },
		"unknown encoding":   func(d *api.Document) { d.HashConfig.Encoding = "little_endian" },
		"nonzero seed":       func(d *api.Document) { d.HashConfig.Seed = 7 },
		"unknown ID format":  func(d *api.Document) { d.HashConfig.Format = "shard-%d" },
		"too few partitions": func(d *api.Document) { d.HashConfig.Modulo = 7 },
		"no partitions":      func(d *api.Document) { d.HashConfig.Modulo = 0 },
		"no cluster":         func(d *api.Document) { d.Cluster.ID = "" },
	} {
		var d api.Document
		if err := json.Unmarshal(goldenTopology(t), &d); err != nil {
			t.Fatal(err)
		}
		change(&d)
		if routes, err := newRoutes(&d, ""); err == nil {
			t.Errorf("%s: got %+v, want an error", name, routes)
		}
	}
}
