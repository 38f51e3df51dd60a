package topology

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

func TestNodeValidate_NamesInvalidField(t *testing.T) {
	t.Parallel()
	tooManyServices := map[string]string{}
	for i := range MaxServices + 1 {
		tooManyServices[fmt.Sprint("s", i)] = "x:1"
	}
	// Each key is the expected prefix of the error. The empty key means no error.
	tests := map[string]func(n *Node){
		"":                                      func(*Node) {},
		"node ID \"\"":                          func(n *Node) { n.ID = "" },
		"node ID \".\"":                         func(n *Node) { n.ID = "." },
		"node ID \"..\"":                        func(n *Node) { n.ID = ".." },
		"node ID \"é\"":                         func(n *Node) { n.ID = "é" },
		"node ID \"xxxx":                        func(n *Node) { n.ID = strings.Repeat("x", 65) },
		"node UUID":                             func(n *Node) { n.UUID = "u 1" },
		"node Incarnation":                      func(n *Node) { n.Incarnation = 0 },
		"node Name \"a\\nb\"":                   func(n *Node) { n.Name = "a\nb" },
		"node Zone":                             func(n *Node) { n.Zone = "\xff" },
		"node Weight -1":                        func(n *Node) { n.Weight = -1 },
		"node Weight 1000001":                   func(n *Node) { n.Weight = MaxWeight + 1 },
		fmt.Sprint("node Weight ", math.MaxInt): func(n *Node) { n.Weight = math.MaxInt },
		"node IP":                               func(n *Node) { n.IP = strings.Repeat("x", 263) },
		"node RaftAddr":                         func(n *Node) { n.RaftAddr = "a\x00:1" },
		"node GossipAddr":                       func(n *Node) { n.GossipAddr = strings.Repeat("x", 1<<20) },
		"node Services has 33":                  func(n *Node) { n.Services = tooManyServices },
		"node Services[\"\"]": func(n *Node) {
			n.Services = map[string]string{"": "x:1", "ok": "y:1", "z z": ""}
		},
		"node Services[\"kv\"]": func(n *Node) {
			n.Services = map[string]string{"kv": strings.Repeat("x", 257)}
		},
	}
	for want, change := range tests {
		n := Node{
			ID: "Node_1.a-b", UUID: "u", Incarnation: 1, Name: "Überserver 1", Weight: MaxWeight,
			Services: map[string]string{"kv": "http://a:1/x"},
		}
		change(&n)
		err := n.Validate()
		switch {
		case want == "" && err != nil:
			t.Errorf("got %v, want no error", err)
		case want != "" && (err == nil || !strings.HasPrefix(err.Error(), want)):
			t.Errorf("got %v, want an error that starts with %q", err, want)
		case err != nil && len(err.Error()) > 500:
			t.Errorf("%s: got an error of %d bytes, want at most 500", want, len(err.Error()))
		}
	}
}

func TestConfigValidate_NamesInvalidField(t *testing.T) {
	t.Parallel()
	valid := Config{ClusterName: "c", PartitionCount: MaxPartitions, ReplicationFactor: MaxReplicationFactor}
	if err := valid.Validate(); err != nil {
		t.Error(err)
	}
	for want, change := range map[string]func(c *Config){
		"ClusterName":       func(c *Config) { c.ClusterName = "" },
		"PartitionCount":    func(c *Config) { c.PartitionCount++ },
		"ReplicationFactor": func(c *Config) { c.ReplicationFactor = 0 },
	} {
		c := valid
		change(&c)
		if err := c.Validate(); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want an error that starts with %q", err, want)
		}
	}
}
