package systemtest

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/skshohagmiah/clusterkit"
)

// MarkedKV is the program of seed_programs_test.go with another Set, which the manual quotes.
//
// The original Set cannot tell a client's write from the primary's. A client with old routes writes to the former
// primary, which is now a replica and keeps the write to itself. Here the primary marks the requests with which it
// replicates, and a replica forwards all others.
//
// Set also replicates to GetNodes and not to GetReplicas. If the partition moves during storeLocally, GetReplicas omits
// the new primary, which would never get the write.
type MarkedKV struct {
	*DistributedKV
	storeLocally func(key, value string)
}

func newMarkedKV(original *DistributedKV) *MarkedKV {
	return &MarkedKV{DistributedKV: original, storeLocally: func(key, value string) {
		original.mu.Lock()
		defer original.mu.Unlock()
		original.store[key] = value
	}}
}

func (kv *MarkedKV) Set(key, value string, marked bool) error {
	if marked { // Only a primary marks a request.
		kv.storeLocally(key, value)
		return nil
	}
	partition, err := kv.ck.GetPartition(key)
	if err != nil {
		return err
	}
	if !kv.ck.IsPrimary(partition) { // A follower forwards too.
		primary := kv.ck.GetPrimary(partition) // httpPost fails for nil.
		return kv.httpPost(primary, key, value, false)
	}
	kv.storeLocally(key, value)
	for _, node := range kv.ck.GetNodes(partition) { // The primary may have moved.
		if node.ID != kv.ck.GetMyNodeID() {
			err = errors.Join(err, kv.httpPost(&node, key, value, true))
		}
	}
	return err
}

func (kv *MarkedKV) httpPost(node *clusterkit.Node, key, value string, marked bool) error {
	if node == nil {
		return errors.New("the partition has no primary")
	}
	form := url.Values{"key": {key}, "value": {value}, "marked": {strconv.FormatBool(marked)}}
	if got := readReply(kv.client.PostForm("http://"+node.IP+"/kv/set", form)); got.status != http.StatusOK {
		return fmt.Errorf("status %d: %s", got.status, got.body)
	}
	return nil
}

// markedHandler is like [DistributedKV.handler], but writes with [MarkedKV.Set].
func markedHandler(original *DistributedKV) http.Handler {
	kv := newMarkedKV(original)
	mux := http.NewServeMux()
	mux.Handle("/", original.handler())
	mux.HandleFunc("/kv/set", func(w http.ResponseWriter, r *http.Request) {
		if err := kv.Set(r.FormValue("key"), r.FormValue("value"), r.FormValue("marked") == "true"); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return mux
}
