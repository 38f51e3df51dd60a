package attack

import (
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
)

// TestUnreadAnswersWeighLittle: 250 strangers ask a node ten times each for the largest
// that there is, and read nothing. No node's memory grows by more than 64 MB, and writes
// go on: between nodes, too, whose connections carry what another node has.
func TestUnreadAnswersWeighLittle(t *testing.T) {
	const mb = 64
	s := secured(t, 3)
	n := s.Nodes[0]
	key := ""
	for i := 0; ; i++ { // one that another node answers for
		key = fmt.Sprint("large-", i)
		if p, err := s.PrimaryOf(s.ctx, key); err != nil {
			t.Fatal(err)
		} else if p != n {
			break
		}
	}
	body := `{"key":"` + key + `","value":"` + strings.Repeat("v", 900_000) + `"}`
	if code, answer := s.ask(s.hosts[0], http.MethodPost, "http://"+n.KV+"/kv/set", body); code != http.StatusOK {
		t.Fatalf("%d: %s", code, answer)
	}
	for _, ask := range []struct{ addr, path string }{
		{n.KV, "/kv/get?key=" + key}, {n.HTTP, "/partitions"}, {n.HTTP, "/cluster"}, {n.HTTP, "/metrics"},
	} {
		var before [3]int
		for i, n := range s.Nodes {
			before[i] = resident(t, n.PID())
		}
		him := s.stranger()
		var conns []net.Conn
		for range 250 {
			conn, err := him.Dial(s.ctx, "tcp", ask.addr)
			if err != nil {
				t.Fatal(err)
			}
			conns = append(conns, conn)
			_ = conn.(*net.TCPConn).SetReadBuffer(4 << 10)
			// he may be shown the door by now
			_, _ = io.WriteString(conn, strings.Repeat("GET "+ask.path+" HTTP/1.1\r\nHost: localhost\r\n\r\n", 10))
		}
		most := 0
		for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
			for i, n := range s.Nodes {
				most = max(most, resident(t, n.PID())-before[i])
			}
			s.serves()
		}
		for _, conn := range conns {
			_ = conn.Close()
		}
		t.Logf("%s: %d MB", ask.path, most)
		if most > mb {
			t.Errorf("%s: unread answers take %d MB of a node, want %d at most", ask.path, most, mb)
		}
	}
	for _, n := range s.Nodes {
		if log := s.log(n); strings.Contains(log, "taken out of the in-sync set") {
			t.Errorf("%s has lost a replica:\n%s", n.ID, tail(log))
		}
	}
}

var vmRSS = regexp.MustCompile(`VmRSS:\s+(\d+) kB`)

// resident returns how many MB of memory a process has.
func resident(t *testing.T, pid int) int {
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
