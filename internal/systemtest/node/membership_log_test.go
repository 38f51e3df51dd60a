package node_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// warningRecorder collects logged warnings and errors, except those about Security.Insecure.
type warningRecorder struct {
	slog.Handler // unused; all methods are overridden
	mu           sync.Mutex
	texts        []string
}

func (w *warningRecorder) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }
func (w *warningRecorder) WithAttrs([]slog.Attr) slog.Handler           { return w }
func (w *warningRecorder) WithGroup(string) slog.Handler                { return w }

func (w *warningRecorder) Handle(_ context.Context, r slog.Record) error {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool { text += " " + a.String(); return true })
	if !strings.Contains(text, "Insecure") && !strings.Contains(text, "set Security.AuthToken") {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.texts = append(w.texts, r.Level.String()+" "+text)
	}
	return nil
}

func (w *warningRecorder) all() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Join(w.texts, "\n")
}

func TestMembership_JoinAndLeaveLogNoWarnings(t *testing.T) {
	run(t, testMembershipJoinAndLeaveLogNoWarnings)
}

func testMembershipJoinAndLeaveLogNoWarnings(t *testing.T, c *cluster) {
	warnings := &warningRecorder{Handler: slog.DiscardHandler}
	c.configure = func(o *clusterkit.Options) { o.Logger = slog.New(warnings) }
	nodes := []*Node{c.add(), c.add(), c.add(), c.add()}
	for _, node := range nodes {
		awaitTopology(t, node, "three replicas of every partition", func(topo *topology.Topology) bool {
			return healthy(topo, 3)
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := nodes[3].Leave(ctx); err != nil {
		t.Errorf("leave: %v", err)
	}
	if text := warnings.all(); text != "" {
		t.Errorf("unexpected warnings:\n%s", text)
	}
}
