package systemtest

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// DistributedKV is the complete example of the original README, with its migration hook. The comments that start
// with "Changed" mark the differences that docs/migrating.md lists. The original omits the HTTP code.
type DistributedKV struct {
	ck     *clusterkit.ClusterKit
	store  map[string]string
	mu     sync.RWMutex
	client *http.Client
}

func (kv *DistributedKV) Set(key, value string) error {
	partition, err := kv.ck.GetPartition(key)
	if err != nil {
		return err
	}
	if kv.ck.IsPrimary(partition) {
		kv.storeLocally(key, value)
		for _, replica := range kv.ck.GetReplicas(partition) {
			if replica.ID != kv.ck.GetMyNodeID() {
				_ = kv.httpPost(replica, key, value)
			}
		}
		return nil
	}
	if kv.ck.IsReplica(partition) {
		kv.storeLocally(key, value)
		return nil
	}
	primary := kv.ck.GetPrimary(partition)
	return kv.httpPost(*primary, key, value)
}

func (kv *DistributedKV) Get(key string) (string, error) {
	kv.mu.RLock()
	value, exists := kv.store[key]
	kv.mu.RUnlock()
	if exists {
		return value, nil
	}
	return "", fmt.Errorf("key not found")
}

func (kv *DistributedKV) onPartitionChange(partitionID string, copyFrom, copyTo *clusterkit.Node) {
	if copyTo == nil || copyTo.ID != kv.ck.GetMyNodeID() {
		return
	}
	if copyFrom != nil {
		kv.copyPartitionData(partitionID, copyFrom) // Changed: no go statement.
	}
}

func (kv *DistributedKV) copyPartitionData(partitionID string, fromNode *clusterkit.Node) {
	keys := kv.httpGet(fmt.Sprintf("http://%s/keys?partition=%s", fromNode.IP, partitionID))
	for key := range strings.FieldsSeq(keys) {
		kv.storeLocally(key, kv.httpGet(fmt.Sprintf("http://%s/get?key=%s", fromNode.IP, key)))
	}
}

func (kv *DistributedKV) storeLocally(key, value string) {
	kv.mu.Lock()
	defer kv.mu.Unlock()
	kv.store[key] = value
}

func (kv *DistributedKV) httpPost(node clusterkit.Node, key, value string) error {
	got := readReply(kv.client.PostForm("http://"+node.IP+"/kv/set", url.Values{"key": {key}, "value": {value}}))
	if got.status != http.StatusOK {
		return fmt.Errorf("status %d: %s", got.status, got.body)
	}
	return nil
}

// httpGet panics after an error, which makes the node call the hook again.
func (kv *DistributedKV) httpGet(address string) string {
	got := readReply(kv.client.Get(address))
	if got.status != http.StatusOK {
		panic(got.body)
	}
	return got.body
}

func (kv *DistributedKV) handleSet(w http.ResponseWriter, r *http.Request) {
	if err := kv.Set(r.FormValue("key"), r.FormValue("value")); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func (kv *DistributedKV) handleGet(w http.ResponseWriter, r *http.Request) {
	value, err := kv.Get(r.FormValue("key"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
	}
	fmt.Fprint(w, value)
}

func (kv *DistributedKV) handleKeys(w http.ResponseWriter, r *http.Request) {
	kv.mu.RLock()
	defer kv.mu.RUnlock()
	for key := range kv.store {
		if p, err := kv.ck.GetPartition(key); err == nil && p.ID == r.FormValue("partition") {
			fmt.Fprintln(w, key)
		}
	}
}

// virtualClock measures leases in the time of a bubble.
type virtualClock struct{ started time.Time }

func (c virtualClock) Now() time.Duration { return time.Since(c.started) }

// startDistributedKV starts node i, counted from 1.
func startDistributedKV(t *testing.T, network *simnet.Network, i int) *DistributedKV {
	ip := fmt.Sprint("10.0.0.", i)
	options := clusterkit.Options{
		NodeID: nodeID(i), HTTPAddr: ip + ":8080", RaftAddr: ip + ":9001", GossipAddr: ip + ":10001",
		DataDir: t.TempDir(), Network: network.Host(ip), Clock: virtualClock{time.Now()},
		Logger: slog.New(slog.DiscardHandler), Security: clusterkit.Security{Insecure: true},
		Storage: clusterkit.StorageVolatile, // Changed: a restart loses the map.
	}
	if i > 1 {
		options.JoinAddr = "10.0.0.1:8080"
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		t.Fatal(err)
	}
	kv := &DistributedKV{ck: ck, store: make(map[string]string), client: clientOn(options.Network)}
	ck.OnPartitionChange(kv.onPartitionChange)
	mux := http.NewServeMux()
	mux.HandleFunc("/kv/set", kv.handleSet)
	mux.HandleFunc("/get", kv.handleGet)
	mux.HandleFunc("/keys", kv.handleKeys)

	// Changed: clients reach the primary, and the node's address serves the handlers.
	keyOf := func(r *http.Request) string { return r.FormValue("key") }
	mux.Handle("/client/", ck.Route("kv", keyOf, http.StripPrefix("/client", mux)))
	ck.Mount(mux)

	if err := ck.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() }) // The test kills one node.
	return kv
}

func TestOriginalExample_LosesNoKeyThroughJoinAndKill(t *testing.T) {
	const keys = 300
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // The goroutines of memberlist exit when their timers fire.
		network := simnet.New(1)
		client := clientOn(network.Host("10.0.1.1"))
		var nodes []*DistributedKV
		join := func() {
			nodes = append(nodes, startDistributedKV(t, network, len(nodes)+1))
			ck := nodes[len(nodes)-1].ck
			eventually(t, "the new node to get its share", func() bool {
				_, primaries := assignments(ck, ck.GetMyNodeID())
				partitions := ck.Snapshot().Partitions
				isMoving := slices.ContainsFunc(partitions, func(p *clusterkit.Partition) bool { return p.Move != nil })
				return len(primaries) >= len(partitions)/len(nodes) && !isMoving
			})
		}
		// request sends one request for each key, alternately to nodes 2 and 3.
		request := func(path string, want func(value string) string) {
			t.Helper()
			for i := range keys {
				form := url.Values{"key": {fmt.Sprint("key-", i)}, "value": {fmt.Sprintf("<%d>", i)}}
				got := readReply(client.PostForm(fmt.Sprintf("http://10.0.0.%d:8080/client%s", 2+i%2, path), form))
				wantReply(t, got, 200, want(form.Get("value")))
			}
		}
		sameValue := func(value string) string { return value }

		for range 3 {
			join()
		}
		request("/kv/set", func(string) string { return "" })
		join()
		request("/get", sameValue)
		network.Host("10.0.0.1").Crash()
		eventually(t, "the failover", func() bool { return !nodes[1].ck.Snapshot().Active("node-1") })
		request("/get", sameValue)
	})
}
