package systemtest

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// DistributedKV is the complete example of the original README, with its migration hook. The comments that start
// with "Changed" mark the smallest fix, and docs/own-storage.md says what it can still lose. The original omits the
// HTTP code.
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

func newDistributedKV(ck *clusterkit.ClusterKit, client *http.Client) *DistributedKV {
	kv := &DistributedKV{ck: ck, store: make(map[string]string), client: client}
	ck.OnPartitionChange(kv.onPartitionChange)
	mux := http.NewServeMux()
	mux.HandleFunc("/kv/set", kv.handleSet)
	mux.HandleFunc("/get", kv.handleGet)
	mux.HandleFunc("/keys", kv.handleKeys)

	// Changed: clients reach the primary, and the node's address serves the handlers.
	keyOf := func(r *http.Request) string { return r.FormValue("key") }
	mux.Handle("/client/", ck.Route("kv", keyOf, http.StripPrefix("/client", mux)))
	ck.Mount(mux)
	return kv
}

func TestOriginalExample_LosesNoKeyThroughJoinAndKill(t *testing.T) {
	const keys = 300
	bubble.Test(t, func(t *testing.T) {
		var network clusterkit.Network // of the node that starts
		c := clustertest.NewCluster(t, 0, func(ck *clusterkit.ClusterKit) *DistributedKV {
			return newDistributedKV(ck, clientOn(network))
		}, func(_ int, o *clusterkit.Options) {
			network, o.Config = o.Network, nil
			o.Storage = clusterkit.StorageVolatile // Changed: a restart loses the map.
		})
		client := clientOn(simnet.Of(c).Host("10.0.1.1"))
		join := func() {
			c.Restart(c.Len())
			ck := c.Node(c.Len() - 1)
			eventually(t, "the new node to get its share", func() bool {
				_, primaries := assignments(ck, ck.GetMyNodeID())
				partitions := ck.Snapshot().Partitions
				isMoving := slices.ContainsFunc(partitions, func(p *clusterkit.Partition) bool { return p.Move != nil })
				return len(primaries) >= len(partitions)/c.Len() && !isMoving
			})
		}
		// request sends one request for each key, alternately to nodes 1 and 2.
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
		c.Kill(0)
		eventually(t, "the failover", func() bool { return !c.Node(1).Snapshot().Active("node-0") })
		request("/get", sameValue)
	})
}
