//go:build !race

package rawconn

import (
	"net"
	"testing"
)

func TestConn_FollowsRawTCPSwitch(t *testing.T) {
	for value, wantRaw := range map[string]bool{"": true, "on": true, "off": false} {
		t.Setenv("CLUSTERKIT_RAW_TCP", value)
		dialed, accepted := connPair(t)
		for _, c := range []net.Conn{dialed, accepted} {
			if _, raw := c.(*conn); raw != wantRaw {
				t.Errorf("CLUSTERKIT_RAW_TCP=%q: the connection is a %T, want raw = %v", value, c, wantRaw)
			}
		}
	}
}
