package client

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
)

// FuzzParseRoutes checks that any response yields either an error or routes that work for every key.
func FuzzParseRoutes(f *testing.F) {
	f.Add(goldenTopology(f))
	for _, s := range []string{
		`{"cluster":{"id":"c","partition_map":{"partitions":{"partition-0":{}}}},"hash_config":{"algorithm":"md5","encoding":"big_endian_uint32","modulo":1,"format":"partition-%d"}}`,
		`{"cluster":{"id":"c","nodes":[{"id":"a"},{"id":"a"}],"partition_map":{"partitions":{"partition-0":{"primary_node":"a","replica_nodes":["a","a","x"]}}}},"hash_config":{"algorithm":"fnv1a","encoding":"uint32","modulo":1,"format":"partition-%d"}}`,
		`{"cluster":{"id":"c"},"hash_config":{"algorithm":"xxhash64","encoding":"uint64","modulo":65536,"format":"partition-%d"}}`,
		`{}`, `null`, `[]`, `<html>`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		routes, err := parseRoutes(b, "kv")
		fuzz.CheckAllocations(t, len(b), 200, func() { _, _ = parseRoutes(b, "kv") })
		if err != nil {
			if !strings.HasPrefix(err.Error(), "client: ") {
				t.Errorf("got error %v, want the package prefix", err)
			}
			return
		}
		for _, key := range []string{"", "key", "\xff"} {
			p := routes.Locate(key)
			if p.Index < 0 || p.Index >= len(routes.Partitions) || p != &routes.Partitions[p.Index] {
				t.Fatalf("Locate(%q) = %+v, want an element of Partitions", key, p)
			}
			for _, n := range p.Replicas {
				if n == nil || !n.Active || n != routes.Node(n.ID) {
					t.Errorf("%q: got replica %+v, want an active member", key, n)
				}
			}
			if p.Primary != nil && p.Primary != routes.Node(p.Primary.ID) {
				t.Errorf("%q: got primary %+v, want a member", key, p.Primary)
			}
		}
	})
}
