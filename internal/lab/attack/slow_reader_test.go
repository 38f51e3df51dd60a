//go:build linux

package attack

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// 250 unauthenticated clients each request a large response ten times and never read it. No node's
// memory may grow by more than 64 MB. Writes must keep succeeding, although the connections between
// nodes also carry the forwarded responses.
func TestSlowReaders_MemoryIsBounded(t *testing.T) {
	forBothCredentials(t, testSlowReadersMemoryIsBounded)
}

func testSlowReadersMemoryIsBounded(t *testing.T, c *credentials) {
	const maxGrowthMB = 64
	s := startSecureCluster(t, c, 3)
	n := s.nodes[0]
	key := ""
	for i := 0; ; i++ { // find a key whose primary is another node
		key = fmt.Sprint("large-", i)
		var located struct{ Partition api.PartitionDocument }
		must(t, s.get(n, "/partitions/key?key="+key, &located))
		if located.Partition.PrimaryNode != n.ID {
			break
		}
	}
	body := `{"key":"` + key + `","value":"` + strings.Repeat("v", 900_000) + `"}`
	code, response := s.request(n.Host, http.MethodPost, s.url(n, cluster.KV, "/kv/set"), body)
	if code != http.StatusOK {
		t.Fatalf("writing the large value: status = %d, want 200; body: %s", code, response)
	}
	for _, endpoint := range []struct{ addr, path string }{
		{n.Addr(cluster.KV), "/kv/get?key=" + key}, {n.Addr(cluster.HTTP), "/partitions"},
		{n.Addr(cluster.HTTP), "/cluster"}, {n.Addr(cluster.HTTP), "/metrics"},
	} {
		var before [3]int
		for i, n := range s.nodes {
			before[i] = residentMB(t, n.PID())
		}
		attacker := s.attackerHost()
		var conns []net.Conn
		for range 250 {
			conn, err := attacker.Dial(s.ctx, "tcp", endpoint.addr)
			if err != nil {
				t.Fatal(err)
			}
			conns = append(conns, conn)
			_ = conn.(*net.TCPConn).SetReadBuffer(4 << 10)
			if c.secret != "" && endpoint.addr == n.Addr(cluster.HTTP) {
				conn = tls.Client(conn, presenting(noCertificate))
			}
			// Ignore the error, because the node may already have closed the connection.
			_, _ = io.WriteString(conn, strings.Repeat("GET "+endpoint.path+" HTTP/1.1\r\nHost: localhost\r\n\r\n", 10))
		}
		growthMB := 0
		for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
			for i, n := range s.nodes {
				growthMB = max(growthMB, residentMB(t, n.PID())-before[i])
			}
			s.checkServing()
		}
		for _, conn := range conns {
			_ = conn.Close()
		}
		t.Logf("%s: %d MB", endpoint.path, growthMB)
		if growthMB > maxGrowthMB {
			t.Errorf("%s: a node's memory grew by %d MB, want at most %d", endpoint.path, growthMB, maxGrowthMB)
		}
	}
	for _, n := range s.nodes {
		log := n.Output()
		if strings.Contains(log, "leaves the in-sync sets") || strings.Contains(log, "removed from the in-sync set") {
			t.Errorf("%s removed a replica from the in-sync set:\n%s", n.ID, tail(log))
		}
	}
}

var vmRSS = regexp.MustCompile(`VmRSS:\s+(\d+) kB`)

// residentMB returns the resident set size of a process in MB.
func residentMB(t *testing.T, pid int) int {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	found := vmRSS.FindSubmatch(b)
	if found == nil {
		t.Fatalf("no VmRSS in %s", b)
	}
	kb, err := strconv.Atoi(string(found[1]))
	if err != nil {
		t.Fatal(err)
	}
	return kb >> 10
}
