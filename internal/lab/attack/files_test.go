//go:build linux

package attack

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// The node's directories already exist and are world-readable, as systemd, Docker and mkdir create
// them. Other OS users must still be unable to read any of the node's files.
func TestDataDir_UnreadableByOtherUsers(t *testing.T) {
	forBothCredentials(t, testDataDirUnreadableByOtherUsers)
}

func testDataDirUnreadableByOtherUsers(t *testing.T, c *credentials) {
	s := newSecureCluster(t, c, 1)
	n := s.nodes[0]
	data := filepath.Join(n.Dir, "data")
	for _, dir := range []string{
		filepath.Dir(filepath.Dir(n.Dir)), filepath.Dir(n.Dir), n.Dir, data, filepath.Join(data, "snapshots"),
		filepath.Join(data, "replica"), filepath.Join(data, "replica", "wal"), filepath.Join(data, "replica", "data"),
	} {
		must(t, os.MkdirAll(dir, 0o700))
		must(t, os.Chmod(dir, 0o755)) //#nosec G302 -- the test needs world-readable directories
	}
	controlFile := filepath.Join(n.Dir, "bait")
	must(t, os.WriteFile(controlFile, nil, 0o600))
	must(t, os.Chmod(controlFile, 0o644)) //#nosec G302 -- a readable file proves that the search works
	s.form()
	s.checkServing()
	for i := range 6 { // write enough data to trigger a Raft snapshot
		path := s.url(n, cluster.HTTP, fmt.Sprint("/data?key=", i))
		value := strings.Repeat("secret", 150_000)
		if code, response := s.request(n.Host, http.MethodPost, path, value,
			c.asOperator()); code != http.StatusOK {
			t.Fatalf("writing custom data: status = %d, want 200; body: %s", code, response)
		}
	}
	find := exec.CommandContext(s.ctx, "find", n.Dir, "-readable", "-type", "f")
	find.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	found, _ := find.Output() // find exits with an error for directories that it cannot read
	if got := strings.TrimSpace(string(found)); got != controlFile {
		t.Errorf("files readable by another user = %q, want only %q", got, controlFile)
	}
}
