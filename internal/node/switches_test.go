package node

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/config"
)

func TestStart_RejectsInvalidSwitch(t *testing.T) {
	for _, name := range []string{"CLUSTERKIT_RAW_TCP", "CLUSTERKIT_GROUP_COMMIT"} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, "false")
			n, err := newNode(config.Options{
				NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", DataDir: t.TempDir(),
				Logger: slog.New(slog.DiscardHandler),
			})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = n.Stop() }()
			want := name + ` has the invalid value "false": set it to "on" or "off"`
			if err := n.Start(); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Start = %v, want an error with %q", err, want)
			}
		})
	}
}
