//go:build unix

package localauth_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
)

// otherUserID is the user and group ID of an unprivileged account.
const otherUserID = 65534

// An impostor on the node's port could name a token file whose content it knows.
func TestHandshake_RejectsUntrustedTokenFile(t *testing.T) {
	t.Parallel()
	for name, tamper := range map[string]func(file string) error{
		// #nosec G302 -- the client must reject this mode
		"world-readable":        func(file string) error { return os.Chmod(file, 0o644) },
		"owned by another user": func(file string) error { return os.Chown(file, otherUserID, otherUserID) },
	} {
		dir := t.TempDir()
		addr := startNode(t, dir)
		if err := tamper(filepath.Join(dir, localauth.TokenFile)); errors.Is(err, os.ErrPermission) {
			continue // only root can change the owner
		} else if err != nil {
			t.Fatal(err)
		}
		if got, err := get(t, addr, true); err == nil || !strings.Contains(err.Error(), "not private") {
			t.Errorf("%s: got %q, %v; want an error about the file", name, got, err)
		}
	}
}
