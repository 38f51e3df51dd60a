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
)

// TestOtherAccountsReadNoFile of a node whose folders were there before it, open for
// everybody as systemd, Docker and mkdir make them.
func TestOtherAccountsReadNoFile(t *testing.T) {
	s := prepare(t, 1)
	n := s.Nodes[0]
	data := filepath.Join(n.Dir, "data")
	for _, dir := range []string{
		filepath.Dir(filepath.Dir(n.Dir)), filepath.Dir(n.Dir), n.Dir, data, filepath.Join(data, "kv"),
		filepath.Join(data, "snapshots"),
	} {
		must(t, os.MkdirAll(dir, 0o700))
		must(t, os.Chmod(dir, 0o755)) //#nosec G302 -- as others do
	}
	bait := filepath.Join(n.Dir, "bait")
	must(t, os.WriteFile(bait, nil, 0o600))
	must(t, os.Chmod(bait, 0o644)) //#nosec G302 -- the test shows nothing unless this is found
	must(t, s.Form(s.ctx))
	s.serves()
	for i := range 6 { // enough for a snapshot
		path, value := fmt.Sprint("http://", n.HTTP, "/data?key=", i), strings.Repeat("secret", 150_000)
		if code, answer := s.ask(s.hosts[0], http.MethodPost, path, value,
			"Authorization: Bearer "+token); code != http.StatusOK {
			t.Fatalf("custom data: %d %s", code, answer)
		}
	}
	find := exec.CommandContext(s.ctx, "find", n.Dir, "-readable", "-type", "f")
	find.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	found, _ := find.Output() // it complains of every folder that is closed
	if got := strings.TrimSpace(string(found)); got != bait {
		t.Errorf("another account reads %q", got)
	}
}
