package main

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestLocks_ServeRequestsInTurnWithIncreasingTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, newHandler)
		nodetest.Expect(t, cluster.App(0), "POST /locks/report", 400)
		started := time.Now()
		bodies := make(chan string, 3)
		for node := range 3 {
			go func() { bodies <- nodetest.Expect(t, cluster.App(node), "POST /locks/report?hold=1s", 200) }()
		}
		var previous uint64
		for range 3 {
			token, err := strconv.ParseUint(<-bodies, 10, 64)
			if err != nil || token <= previous {
				t.Errorf("got token %d, %v; want more than %d", token, err, previous)
			}
			previous = token
		}
		if elapsed := time.Since(started); elapsed.Truncate(time.Second) != 3*time.Second {
			t.Errorf("three turns of 1s took %v", elapsed)
		}
	})
}

func TestLocks_ReportLossInNetworkPartition(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, newHandler)
		first := make(chan string)
		go func() { first <- nodetest.Expect(t, cluster.App(0), "POST /locks/report?hold=1m", 200) }()
		time.Sleep(time.Second)
		cluster.Partition(0)
		nodetest.Expect(t, cluster.App(1), "POST /locks/report?hold=1s", 200)
		if body := <-first; !strings.HasSuffix(body, "\nlost") {
			t.Errorf("the first holder got %q, want a token and \"lost\"", body)
		}
	})
}
