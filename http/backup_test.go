package http

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
)

func TestMinVersion_RefusesANodeThatIsOlderThanTheBackup(t *testing.T) {
	t.Parallel()
	h := newHandlerWithAccess(nil, Access{AllowAnyone: true})
	header, err := h.BackupHeader("")
	if err != nil {
		t.Fatal(err)
	}
	current, newer := fmt.Sprint(header.Version), fmt.Sprint(header.Version+1)
	for _, path := range []string{"/settings", "/data"} {
		if w := get(h, path, api.MinVersionHeader, current); w.Code != http.StatusOK {
			t.Errorf("%s at the node's version: got %d %s", path, w.Code, w.Body)
		}
		wantError(t, path, get(h, path, api.MinVersionHeader, newer), http.StatusServiceUnavailable, codeNotReady)
		wantError(t, path, get(h, path, api.MinVersionHeader, "new"), http.StatusBadRequest, codeInvalidParam)
	}
	if w := get(h, "/health", api.MinVersionHeader, newer); w.Code != http.StatusOK {
		t.Errorf("/health reveals the version: got %d %s", w.Code, w.Body)
	}
}
