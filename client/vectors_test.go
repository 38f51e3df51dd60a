package client

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"slices"
	"testing"
)

// TestRoutingVectors checks this client against the test vectors for clients in other languages.
func TestRoutingVectors(t *testing.T) {
	t.Parallel()
	raw, err := os.ReadFile("testdata/routing.json")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Cases []struct {
			Name, Service string
			Document      json.RawMessage
			Incompatible  bool
			Keys          []struct {
				Key, Partition, Primary string
				Epoch                   uint64
				Replicas                []string
			}
		}
	}
	if err := json.Unmarshal(raw, &file); err != nil {
		t.Fatal(err)
	}
	if len(file.Cases) < 10 {
		t.Fatalf("got %d cases, want at least 10", len(file.Cases))
	}
	for _, c := range file.Cases {
		routes, err := parseRoutes(c.Document, c.Service)
		if errors.Is(err, ErrIncompatible) != c.Incompatible {
			t.Errorf("%s: got error %v, want incompatible = %v", c.Name, err, c.Incompatible)
		}
		if err != nil {
			continue
		}
		for _, want := range c.Keys {
			p := routes.Locate(want.Key)
			var primary string
			var replicas []string
			if p.Primary != nil {
				primary = p.Primary.Addr
			}
			for _, r := range p.Replicas {
				replicas = append(replicas, r.Addr)
			}
			if p.ID != want.Partition || p.Epoch != want.Epoch || primary != want.Primary ||
				!slices.Equal(replicas, want.Replicas) {
				t.Errorf("%s: %.20q: got %s, epoch %d, %q, %q; want %+v",
					c.Name, want.Key, p.ID, p.Epoch, primary, replicas, want)
			}
		}
	}
}

// The Python reference client checks the same test vectors, and those of package ring.
func TestRoutingVectors_PythonClient(t *testing.T) {
	t.Parallel()
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip("python3 is not installed")
	}
	if out, err := exec.CommandContext(t.Context(), python, "-B", "../docs/client.py").CombinedOutput(); err != nil {
		t.Errorf("docs/client.py failed: %v: %s", err, out)
	}
}
