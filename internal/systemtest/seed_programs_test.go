package systemtest

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"sync"

	"github.com/skshohagmiah/clusterkit"
)

// This file has the programs "Complete Example" and "Handling Data Migration" of the original README. They are changed
// only so that they compile, run several times in one process, and lock their map. Do not improve them: seed_test.go
// shows that they keep their keys as they are, and docs/own-protocol.md says what they can still lose.

type DistributedKV struct {
	ck    *clusterkit.ClusterKit
	store map[string]string
	mu    sync.RWMutex

	client *http.Client
	printf func(format string, args ...any)
}

func (kv *DistributedKV) Set(key, value string) error {
	partition, err := kv.ck.GetPartition(key)
	if err != nil {
		return err
	}

	if kv.ck.IsPrimary(partition) {
		kv.mu.Lock()
		kv.store[key] = value
		kv.mu.Unlock()

		replicas := kv.ck.GetReplicas(partition)
		for _, replica := range replicas {
			if replica.ID != kv.ck.GetMyNodeID() {
				_ = kv.httpPost(&replica, key, value)
			}
		}
		return nil
	}

	if kv.ck.IsReplica(partition) {
		kv.mu.Lock()
		kv.store[key] = value
		kv.mu.Unlock()
		return nil
	}

	primary := kv.ck.GetPrimary(partition)
	return kv.httpPost(primary, key, value)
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

func (kv *DistributedKV) registerHook() {
	kv.ck.OnPartitionChange(func(partitionID string, copyFrom, copyTo *clusterkit.Node) {
		myNodeID := kv.ck.GetMyNodeID()

		if copyTo == nil || copyTo.ID != myNodeID {
			return
		}

		kv.printf("I need data for partition %s\n", partitionID)

		if copyFrom != nil {
			kv.printf("Copying from %s (%s)\n", copyFrom.ID, copyFrom.IP)
			go kv.copyPartitionData(partitionID, copyFrom)
		} else {
			kv.printf("No source (I already have the data)\n")
		}
	})
}

func (kv *DistributedKV) copyPartitionData(partitionID string, fromNode *clusterkit.Node) {
	address := fmt.Sprintf("http://%s/keys?partition=%s", fromNode.IP, partitionID)
	keys := strings.Fields(kv.httpGet(address))

	for _, key := range keys {
		value := kv.httpGet(fmt.Sprintf("http://%s/get?key=%s", fromNode.IP, key))
		kv.mu.Lock()
		kv.store[key] = value
		kv.mu.Unlock()
	}

	kv.printf("✓ Copied %d keys for partition %s\n", len(keys), partitionID)
}

// The original omits the HTTP code that follows.

func (kv *DistributedKV) httpPost(node *clusterkit.Node, key, value string) error {
	if node == nil {
		return errors.New("the partition has no primary")
	}
	got := readReply(kv.client.PostForm("http://"+node.IP+"/kv/set", url.Values{"key": {key}, "value": {value}}))
	if got.status != http.StatusOK {
		return fmt.Errorf("status %d: %s", got.status, got.body)
	}
	return nil
}

// httpGet silently ends the copy after an error, because the original expects none. Returning "" would store that
// value, possibly after a second copy has fetched the right one.
func (kv *DistributedKV) httpGet(address string) string {
	got := readReply(kv.client.Get(address))
	if got.status != http.StatusOK {
		runtime.Goexit()
	}
	return got.body
}

func (kv *DistributedKV) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/kv/set", func(w http.ResponseWriter, r *http.Request) {
		if err := kv.Set(r.FormValue("key"), r.FormValue("value")); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("/get", func(w http.ResponseWriter, r *http.Request) {
		value, err := kv.Get(r.FormValue("key"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusNotFound)
		}
		fmt.Fprint(w, value)
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, r *http.Request) {
		var keys []string
		kv.mu.RLock()
		for key := range kv.store {
			if p, err := kv.ck.GetPartition(key); err == nil && p.ID == r.FormValue("partition") {
				keys = append(keys, key)
			}
		}
		kv.mu.RUnlock()
		fmt.Fprint(w, strings.Join(keys, "\n"))
	})
	return mux
}
