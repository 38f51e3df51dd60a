package main

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// freeAddr returns a loopback address that stays reserved until the test ends.
func freeAddr(t *testing.T) string {
	t.Helper()
	n, err := cluster.NewNode(cluster.Spec{Dir: t.TempDir()}, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	return n.Addr(cluster.KV)
}

func contextWithTestTimeout(t *testing.T) (context.Context, context.CancelFunc) {
	t.Helper()
	return context.WithTimeout(t.Context(), 30*time.Second)
}

// postUntilOK repeats a POST request until it returns status 200.
func postUntilOK(t *testing.T, target, body string) {
	t.Helper()
	ctx, cancel := contextWithTestTimeout(t)
	defer cancel()
	for ctx.Err() == nil {
		resp, err := http.Post(target, "application/json", strings.NewReader(body))
		if err == nil {
			_ = resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return
			}
		}
		<-time.After(5 * time.Millisecond)
	}
	t.Fatalf("POST %s: timed out waiting for status 200", target)
}
