package system

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

// The names of the two ways to replicate a Database.
const storeName, storeByHandName = "store", "store-by-hand"

// Database is a map in the memory of one node. It is safe for concurrent use.
type Database interface {
	// Attach makes a node replicate the map. After that node has stopped, its successor can attach the map again.
	// Each copy of a partition calls delayCopy.
	Attach(ck *clusterkit.ClusterKit, delayCopy func()) (WriteFunc, error)
	// Has reports whether the map has a key.
	Has(partition int, key string) bool
	// Applied returns a count that grows by one with each change.
	Applied() int
}

// WriteFunc stores a value on all in-sync replicas. It fails unless its node is the key's primary.
type WriteFunc func(ctx context.Context, key, value string) error

// NewDatabase returns an empty map for the system with that name: Store or StoreByHand.
func NewDatabase(system string) Database {
	if system == storeByHandName {
		return newVersionedMap()
	}
	return &backendMap{values: make(map[int]map[string]string)}
}

// backendMap is the Database of Store. It needs no versions, because the package orders the changes.
type backendMap struct {
	mu       sync.Mutex
	values   map[int]map[string]string // by partition
	bookmark string
	applied  int
}

// slowBackend delays the copies of a backendMap.
type slowBackend struct {
	*backendMap
	delayCopy func()
}

func (b slowBackend) Save(_ context.Context, partition int, to io.Writer) error {
	b.delayCopy()
	b.mu.Lock()
	values := maps.Clone(b.values[partition])
	b.mu.Unlock()
	return json.NewEncoder(to).Encode(values)
}

func (b *backendMap) Attach(ck *clusterkit.ClusterKit, delayCopy func()) (WriteFunc, error) {
	s, err := store.New(ck, slowBackend{b, delayCopy}, store.Options{})
	return func(ctx context.Context, key, value string) error { return s.Write(ctx, key, []byte(value)) }, err
}

func (b *backendMap) Apply(_ context.Context, changes []store.Change) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, change := range changes {
		if b.values[change.Partition] == nil {
			b.values[change.Partition] = make(map[string]string)
		}
		b.values[change.Partition][change.Key] = string(change.Data)
	}
	b.applied += len(changes)
	return nil
}

func (b *backendMap) Load(_ context.Context, partition int, from io.Reader) error {
	values, err := decodeAll[map[string]string](from)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.values[partition] = values
	return err
}

func (b *backendMap) Drop(_ context.Context, partition int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.values, partition)
	return nil
}

func (b *backendMap) Bookmark(context.Context) (string, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bookmark, nil
}

func (b *backendMap) SwapBookmark(_ context.Context, old, next string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.bookmark == old {
		b.bookmark = next
	}
	return nil
}

func (b *backendMap) Has(partition int, key string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.values[partition][key] != ""
}

func (b *backendMap) Applied() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.applied
}

// Attach makes versionedMap the Database of StoreByHand. That is ownStore over the node's streams. Its changes are
// binary, because the cost of JSON would flatter package store.
func (s *versionedMap) Attach(ck *clusterkit.ClusterKit, delayCopy func()) (WriteFunc, error) {
	const protocol = "store"
	listener, err := ck.Streams().Listen(protocol)
	if err != nil {
		return nil, err
	}
	own := &ownStore{versionedMap: s, ck: ck}
	dial := func(ctx context.Context, _, host string) (net.Conn, error) {
		return ck.Streams().Dial(ctx, strings.TrimSuffix(host, ":80"), protocol)
	}
	own.peers.Transport = &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 256}
	ck.OnTransition(own.onTransition)

	mux := http.NewServeMux()
	mux.Handle("/copy", storeHandler(func(ctx context.Context, m storeMessage) (storeRecords, error) {
		delayCopy()
		return own.serveCopy(ctx, m)
	}))
	mux.HandleFunc("/change", func(w http.ResponseWriter, r *http.Request) {
		change, err := io.ReadAll(r.Body)
		if err == nil {
			err = s.mergeChange(change)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
		}
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }() // Serve returns when the node stops.
	return own.writeChange, nil
}

// changeHeaderBytes is the length of the three numbers that start a change: the partition, the epoch and a counter.
// The key, "=" and the value follow.
const changeHeaderBytes = 24

func (s *ownStore) writeChange(ctx context.Context, key, value string) error {
	return s.ck.Write(ctx, key, func(ctx context.Context, token clusterkit.FencingToken) error {
		change := make([]byte, 0, changeHeaderBytes+len(key)+1+len(value))
		change = binary.BigEndian.AppendUint64(change, uint64(token.Partition)) //#nosec G115 -- an index
		change = binary.BigEndian.AppendUint64(change, token.Epoch)
		change = binary.BigEndian.AppendUint64(change, s.sequence.Add(1))
		change = append(change, key+"="+value...)
		if err := s.mergeChange(change); err != nil {
			return err
		}
		return s.ck.Replicate(ctx, token, func(ctx context.Context, to clusterkit.Node) error {
			_, err := s.post(ctx, "http://"+to.ID+"/change", change)
			return err
		})
	})
}

func (s *versionedMap) mergeChange(change []byte) error {
	if len(change) < changeHeaderBytes {
		return errors.New("the change lacks its header")
	}
	partition := int(binary.BigEndian.Uint64(change)) //#nosec G115 -- an index
	epoch, sequence := binary.BigEndian.Uint64(change[8:]), binary.BigEndian.Uint64(change[16:])
	key, value, _ := strings.Cut(string(change[changeHeaderBytes:]), "=")
	records := storeRecords{key: {Value: value, Version: [2]uint64{epoch, sequence}}}
	return s.merge(storeMessage{Partition: partition, Epoch: epoch, Records: records})
}

func (s *versionedMap) Has(partition int, key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[partition][key].Value != ""
}

func (s *versionedMap) Applied() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.merges
}
