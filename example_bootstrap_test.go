package clusterkit_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// Three nodes with random names form one cluster. A real program runs one node, and does not set Network.
func ExampleOptions_bootstrapExpect() {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	host := simnet.New(1).Host("127.0.0.1")
	var nodes []*clusterkit.ClusterKit
	var starts sync.WaitGroup
	for _, addr := range []string{"127.0.0.1:8081", "127.0.0.1:8082", "127.0.0.1:8083"} {
		name := rand.Text()
		ck, err := clusterkit.NewClusterKit(clusterkit.Options{
			NodeID:          name,
			HTTPAddr:        addr,
			JoinAddr:        "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083", // or one DNS name for all nodes
			BootstrapExpect: 3,
			DataDir:         filepath.Join(dir, name),
			Network:         host,
			Logger:          slog.New(slog.DiscardHandler),
		})
		if err != nil {
			log.Fatal(err)
		}
		nodes = append(nodes, ck)
		starts.Go(func() {
			if err := ck.Start(); err != nil {
				log.Fatal(err)
			}
			if err := ck.WaitReady(context.Background()); err != nil {
				log.Fatal(err)
			}
		})
	}
	starts.Wait()

	clusters := make(map[string]bool)
	for _, ck := range nodes {
		clusters[ck.Snapshot().ClusterID] = true
		_ = ck.Stop()
	}
	_ = os.RemoveAll(dir)
	fmt.Println("clusters:", len(clusters))
	// Output: clusters: 1
}
