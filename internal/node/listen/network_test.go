package listen

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
)

// TestDial_ChecksResolvedAddress checks that AllowedCIDRs applies to the address that a host name
// resolves to at dial time.
func TestDial_ChecksResolvedAddress(t *testing.T) {
	t.Parallel()
	names := dial.NewResolver(dial.SystemLookup)
	defer names.Close()
	host := hostNetwork{names: names}
	network := peerNetwork(host, &config.Config{Allowed: config.Allowed{netip.MustParsePrefix("10.0.0.0/8")}})
	began := time.Now()
	conn, err := network.DialContext(t.Context(), "localhost:1")
	if err == nil {
		_ = conn.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "outside AllowedCIDRs") {
		t.Errorf("dial after %v = %v, want an AllowedCIDRs error", time.Since(began), err)
	}
	network = peerNetwork(host, &config.Config{})
	if _, err := network.DialContext(t.Context(), "169.254.169.254:80"); err == nil ||
		!strings.Contains(err.Error(), "AllowedCIDRs") {
		t.Errorf("dial of the cloud metadata address = %v, want an AllowedCIDRs error", err)
	}
}
