package monitoring

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// balancer is an HAProxy process in front of the program of getting started.
type balancer struct {
	*reader
	// statsAddr is where HAProxy tells the results of its checks.
	statsAddr string
	// visits is how often each page has been visited.
	visits int
}

// startBalancer starts HAProxy with a configuration. It adds only a socket, through which the test watches the checks.
func startBalancer(r *reader, config string) *balancer {
	r.t.Helper()
	lb := &balancer{reader: r, statsAddr: reservePorts(r.t).Addr(cluster.HTTP)}
	file := filepath.Join(r.dir, "haproxy.cfg")
	must(r.t, os.WriteFile(file, fmt.Appendf(nil, "global\n  stats socket ipv4@%s\n%s\n", lb.statsAddr, config), 0o600))
	program, err := exec.LookPath(*haproxy)
	must(r.t, err)
	r.start("HAProxy", nil, program, "-db", "-f", file)
	return lb
}

// passedCheck matches a line of "show stat" whose server is up, and has passed its last check.
var passedCheck = regexp.MustCompile(`,UP,.*,L7OK,`)

// awaitAllUp waits until HAProxy sends requests to every node.
func (lb *balancer) awaitAllUp() {
	lb.t.Helper()
	must(lb.t, cluster.Poll(lb.ctx, "all nodes to pass the checks of HAProxy", func() error {
		conn, err := new(net.Dialer).DialContext(lb.ctx, "tcp", lb.statsAddr)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()
		if _, err := io.WriteString(conn, "show stat\n"); err != nil {
			return err
		}
		stats, err := io.ReadAll(conn)
		if err == nil && len(passedCheck.FindAll(stats, -1)) != len(lb.hosts) {
			return fmt.Errorf("its statistics are:\n%s", stats)
		}
		return err
	}))
}

// visitPages visits enough pages to reach every node and most partitions. Each request must succeed at the first
// attempt, and its response must count every earlier visit exactly once.
func (lb *balancer) visitPages(when string) {
	lb.t.Helper()
	lb.visits++
	for page := range 30 {
		url := fmt.Sprintf("http://127.0.0.1:%s/visits/page-%d", lb.balancerPort, page)
		request, err := http.NewRequestWithContext(lb.ctx, http.MethodPost, url, nil)
		must(lb.t, err)
		request.Close = true // Each visitor has a new connection.
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			lb.t.Fatalf("%s: %v", when, err)
		}
		body, err := io.ReadAll(response.Body)
		must(lb.t, errors.Join(err, response.Body.Close()))
		if got, want := strings.TrimSpace(string(body)), strconv.Itoa(lb.visits); got != want {
			lb.t.Fatalf("%s, POST %s got %s with %q, want %q", when, url, response.Status, got, want)
		}
	}
}
