package replica

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

// rotLab is a cluster whose blobs are in pebble's files. All have one hash tag, so they are in one partition.
type rotLab struct {
	*apiLab
	values map[string][]byte
}

const rotKeys = 100

func rotKey(i int) string { return fmt.Sprintf("{rot}%03d", i) }

func runRot(t *testing.T, test func(l rotLab)) { runRotWith(t, apiConfig{}, test) }

func runRotWith(t *testing.T, config apiConfig, test func(l rotLab)) {
	config.options.RetainBytes = 1 << 20
	runAPI(t, config, func(running *apiLab) {
		l := rotLab{apiLab: running, values: make(map[string][]byte)}
		random := rand.NewChaCha8([32]byte{})
		for i := range rotKeys {
			l.values[rotKey(i)] = make([]byte, 4000)
			_, _ = random.Read(l.values[rotKey(i)]) // It never fails.
		}
		must(l.T, l.on(1).blobs.SetMany(l.ctx, l.values))
		// A read would fill the block cache, which hides damage.
		written := l.appliedIndex(nodeNumber(l.partition().Primary))
		for node := range l.Running() {
			l.Await(time.Minute, "the blobs are applied", func() bool { return l.appliedIndex(node) >= written })
			must(l.T, l.on(node).blobs.service.Server().Storage().Flush(l.ctx))
		}
		test(l)
	})
}

func (l rotLab) partition() *topology.Partition {
	index, err := l.on(1).blobs.Partition(rotKey(0))
	must(l.T, err)
	return raftState(l.kit(1)).Partitions[index]
}

func (l rotLab) appliedIndex(node int) uint64 {
	var status engine.Status
	l.on(node).blobs.service.Server().Inspect(func(e *engine.Engine) { status = e.Status() })
	return status.Partitions[l.partition().Index].Applied.Index
}

// flipBit changes one bit of a stored value. Pebble returns a checksum error for its block.
func (l rotLab) flipBit(node, key int) {
	l.T.Helper()
	paths, err := filepath.Glob(filepath.Join(server.Dir(l.Dir(node)), "data", "[0-9]*.sst"))
	must(l.T, err)
	for _, path := range paths {
		content, err := os.ReadFile(path)
		must(l.T, err)
		if at := bytes.Index(content, l.values[rotKey(key)][100:132]); at >= 0 {
			file, err := os.OpenFile(path, os.O_WRONLY, 0)
			must(l.T, err)
			_, err = file.WriteAt([]byte{content[at] ^ 1}, int64(at))
			must(l.T, err)
			must(l.T, file.Close())
			return
		}
	}
	l.T.Fatalf("no file of node %d has key %d", node, key)
}

// findDamage reads all keys from the disk of a node.
func (l rotLab) findDamage(node int) error {
	tables := l.on(node).blobs.service.Server()
	return tables.Storage().Verify(l.ctx, kv.Span{End: []byte{0xff, 0xff, 0xff, 0xff}}, nil)
}

func (l rotLab) wantBlob(a *apiTables, key int) {
	l.T.Helper()
	got, err := a.blobs.Get(l.timeout(5*time.Second), rotKey(key))
	if err != nil || !bytes.Equal(got, l.values[rotKey(key)]) {
		l.T.Fatalf("key %d has %d other bytes, %v", key, len(got), err)
	}
}

// awaitRepair waits until the nodes have reported a repair, and checks their files and all values.
func (l rotLab) awaitRepair(nodes ...int) {
	l.T.Helper()
	for _, node := range nodes {
		l.Await(time.Minute, "the node is repaired", func() bool {
			t := raftState(l.kit(1))
			return l.findDamage(node) == nil && t.Node(fmt.Sprint("node-", node)).DamageRepaired > 0 &&
				!slices.ContainsFunc(t.Partitions, (*topology.Partition).HasDamage)
		})
	}
	l.Healthy()
	for key := range rotKeys {
		l.wantBlob(l.on(1), key)
	}
}

func TestDamagedPrimary_FailsNoCall(t *testing.T) {
	runRot(t, func(l rotLab) {
		primary := nodeNumber(l.partition().Primary)
		l.flipBit(primary, 50)
		a := l.dial()
		stopAndCheck := l.startCounting(a, 50*time.Millisecond)
		l.wantBlob(a, 50)
		l.awaitRepair(primary)
		stopAndCheck(a)
		l.Await(time.Second, "the log shows the damage and its repair", func() bool {
			return len(l.Logged("replicas are damaged")) > 0 && len(l.Logged("replicas are repaired")) > 0
		})
	})
}

func TestDamageInAllBlocksOfThePrimary_FailsNoCall(t *testing.T) {
	runRot(t, func(l rotLab) {
		primary := nodeNumber(l.partition().Primary)
		for key := range rotKeys {
			l.flipBit(primary, key)
		}
		l.wantBlob(l.on(1), 50)
		l.awaitRepair(primary)
	})
}

func TestDamageInDifferentPlacesOfAllReplicas_Heals(t *testing.T) {
	runRot(t, func(l rotLab) {
		// Each of three keys keeps only one intact copy.
		for node := 1; node <= 3; node++ {
			l.flipBit(node, 25*node)
			l.flipBit(node, 25*(node%3+1))
		}
		stopAndCheck := l.startCounting(l.on(2), 50*time.Millisecond)
		for key := range rotKeys {
			l.wantBlob(l.on(1), key)
		}
		l.awaitRepair(1, 2, 3)
		stopAndCheck(l.on(1))
	})
}

// The first and the last blob share their blocks with the positions of the partitions.
func TestDamagedPositions_HealAfterARestartOfAllNodes(t *testing.T) {
	runRot(t, func(l rotLab) {
		for node := 1; node <= 3; node++ {
			l.Crash(node)
		}
		l.flipBit(1, 0)
		l.flipBit(2, rotKeys-1)
		l.flipBit(3, 0)
		for node := 1; node <= 3; node++ {
			l.Start(node)
		}
		l.Healthy()
		l.awaitRepair(1, 2, 3)
	})
}

func TestKeyLostOnAllReplicas_GetsErrDamaged(t *testing.T) {
	runRot(t, func(l rotLab) {
		for node := 1; node <= 3; node++ {
			l.flipBit(node, 50)
		}
		for _, a := range []*apiTables{l.on(1), l.dial()} {
			ctx := l.timeout(3 * time.Second)
			_, err := a.blobs.Get(ctx, rotKey(50))
			wantError(l.T, err, ErrDamaged)
			_, err = a.fill(ctx, rotKey(50), 1)
			wantError(l.T, err, ErrDamaged)
			_, err = a.blobs.Update(ctx, rotKey(50), func(*[]byte, *KeyState) error { return nil })
			wantError(l.T, err, ErrDamaged)
			for _, err = range a.blobs.Scan(ctx, "") {
			}
			wantError(l.T, err, ErrDamaged)
			must(l.T, ctx.Err())
			l.wantBlob(a, 10)
			must(l.T, a.blobs.Set(ctx, rotKey(rotKeys), nil))
		}

		_, cursor, err := l.on(1).blobs.service.Export(l.ctx, "")
		for err == nil && cursor != "" {
			_, cursor, err = l.on(1).blobs.service.Export(l.ctx, cursor)
		}
		wantError(l.T, err, ErrDamaged)

		response := httptest.NewRecorder()
		l.on(1).blobs.ServeHTTP(response, httptest.NewRequestWithContext(l.ctx, http.MethodGet, "/"+rotKey(50), nil))
		if response.Code != http.StatusInternalServerError || !strings.Contains(response.Body.String(), `"damaged"`) {
			l.T.Errorf("HTTP responds with %d %s", response.Code, response.Body)
		}

		must(l.T, l.on(1).blobs.Set(l.ctx, rotKey(50), l.values[rotKey(50)]))
		l.wantBlob(l.on(1), 50)
	})
}
