package localauth

import (
	"net/netip"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

// The nonces are random, so the golden files hold the layout and a proof, and not a whole exchange.
func TestHandshake_MatchesTheGoldenFiles(t *testing.T) {
	t.Parallel()
	golden.Constants(t, "testdata/v1-constants.golden", "handshake.go", "hello", "nonceBytes", "pathLengthBytes")
	proof := computeProof("token", "node", netip.MustParseAddrPort("127.0.0.1:8080"), []byte("one"), []byte("two"))
	golden.Binary(t, "testdata/v1-proof.golden", proof)
}
