package attack

import (
	"bufio"
	"crypto/tls"
	"net/http"
	"testing"
	"time"
)

// TestStrangersOperateNothing: who reaches every port and has nothing changes
// nothing, at none of them.
func TestStrangersOperateNothing(t *testing.T) {
	s := secured(t, 3)
	him := s.stranger()
	n := s.Nodes[0]
	for path, body := range map[string]string{
		"/rebalance/pause": `{"reason":"x"}`, "/nodes/node-2/drain": "", "/nodes/node-2/remove": "",
		"/data?key=k": "v",
		"/settings":   "{}",
	} {
		if code, answer := s.ask(him, http.MethodPost, "http://"+n.HTTP+path, body,
			"X-Forwarded-For: 127.0.0.1"); code != http.StatusUnauthorized {
			t.Errorf("POST %s is answered with %d: %s", path, code, answer)
		}
	}
	if code, answer := s.ask(s.hosts[1], http.MethodPost, "http://"+n.HTTP+"/rebalance/pause",
		`{"reason":"test"}`, "Authorization: Bearer "+token); code != http.StatusOK {
		t.Errorf("the token is answered with %d, so that this test shows nothing: %s", code, answer)
	}
	for _, addr := range []string{n.Raft, n.KV} {
		conn, err := him.Dial(s.ctx, "tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		c := tls.Client(conn, &tls.Config{InsecureSkipVerify: true}) //#nosec G402 -- he believes anybody
		_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
		_, _ = c.Write([]byte("PROTOCOL nodes\r\n\r\n")) // refused by then, or by the answer
		if line, err := bufio.NewReader(c).ReadString('\n'); err == nil && line != "HTTP/1.1 400 Bad Request\r\n" {
			t.Errorf("%s speaks to a stranger: %q", addr, line)
		}
		_ = c.Close()
	}
	s.serves()
}
