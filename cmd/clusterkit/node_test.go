//go:build linux

package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// nodeModeEnv is the environment variable that makes the test binary run as a cluster node.
const nodeModeEnv = "CLUSTERKIT_TEST_NODE"

// tableNameEnv is the environment variable that names a replicated table for the node to serve at /table/.
const tableNameEnv = "CLUSTERKIT_TEST_TABLE"

// joinFile is an optional file next to the data directory. Its content overrides JOIN_ADDR.
const joinFile = "join"

func TestMain(m *testing.M) {
	if os.Getenv(nodeModeEnv) == "" {
		os.Exit(m.Run())
	}
	if err := runNode(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// runNode runs a node with a minimal store that keeps one file per key. The store does not
// replicate, so tests write each key to every replica. Only the primary serves reads.
func runNode() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	partitionCount, err := strconv.Atoi(os.Getenv("PARTITION_COUNT"))
	if err != nil {
		return err
	}
	replicationFactor, err := strconv.Atoi(os.Getenv("REPLICATION_FACTOR"))
	if err != nil {
		return err
	}
	dir := os.Getenv("DATA_DIR")
	kvAddr := os.Getenv("KV_ADDR")
	join := os.Getenv("JOIN_ADDR")
	if b, err := os.ReadFile(filepath.Join(filepath.Dir(dir), joinFile)); err == nil {
		join = string(b)
	}
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: os.Getenv("NODE_ID"), HTTPAddr: os.Getenv("HTTP_ADDR"), RaftAddr: os.Getenv("RAFT_ADDR"),
		GossipAddr: os.Getenv("GOSSIP_ADDR"),
		JoinAddr:   join, Bootstrap: os.Getenv("BOOTSTRAP") == "true", DataDir: dir,
		Services: map[string]string{"kv": kvAddr},
		Config:   &clusterkit.Config{PartitionCount: partitionCount, ReplicationFactor: replicationFactor},
		Logger:   slog.New(slog.NewTextHandler(os.Stderr, nil)),
		Failover: clusterkit.Failover{Profile: clusterkit.ProfileLocal},
	})
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", kvAddr)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("/", fileStore{ck, filepath.Join(dir, "kv")})
	if name := os.Getenv(tableNameEnv); name != "" {
		mux.Handle("/table/", http.StripPrefix("/table/", replica.New[int](ck, name, replica.Options{})))
	}
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	serveErr := make(chan error, 1)
	go func() { serveErr <- server.Serve(listener) }()
	if err := ck.Start(); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-ck.Done():
	case err = <-serveErr:
	}
	if stopErr := ck.Stop(); !errors.Is(stopErr, clusterkit.ErrShutdownIncomplete) { // A busy machine may cause that.
		err = errors.Join(err, stopErr)
	}
	return errors.Join(err, ck.Err(), server.Close())
}

// fileStore is the test node's store. PUT writes a key. GET reads it if this node is the primary.
type fileStore struct {
	ck  *clusterkit.ClusterKit
	dir string
}

func (f fileStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key := r.URL.Query().Get("key")
	path := filepath.Join(f.dir, base64.RawURLEncoding.EncodeToString([]byte(key)))
	if r.Method == http.MethodPut {
		const maxValueBytes = 1 << 20
		b, err := io.ReadAll(io.LimitReader(r.Body, maxValueBytes))
		if err == nil {
			err = os.MkdirAll(f.dir, 0o755)
		}
		if err == nil {
			err = os.WriteFile(path, b, 0o600)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
		return
	}
	p, err := f.ck.GetPartition(key)
	if err != nil || !f.ck.IsPrimary(p) {
		http.Error(w, "not the primary", http.StatusMisdirectedRequest)
		return
	}
	b, err := os.ReadFile(path)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	_, _ = w.Write(b)
}
