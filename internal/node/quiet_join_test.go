package node

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// complaints are the warnings and errors that a node logs, but for those of Insecure.
type complaints struct {
	slog.Handler // of what is passed on to nobody
	mu           sync.Mutex
	texts        []string
}

func (c *complaints) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }
func (c *complaints) WithAttrs([]slog.Attr) slog.Handler           { return c }
func (c *complaints) WithGroup(string) slog.Handler                { return c }

func (c *complaints) Handle(_ context.Context, r slog.Record) error {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool { text += " " + a.String(); return true })
	if !strings.Contains(text, "Insecure") && !strings.Contains(text, "set AuthToken") {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.texts = append(c.texts, r.Level.String()+" "+text)
	}
	return nil
}

func (c *complaints) all() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Join(c.texts, "\n")
}

// TestNobodyComplainsOfWhatIsWished: three nodes join, and one leaves.
func TestNobodyComplainsOfWhatIsWished(t *testing.T) { virtual(t, joinAndLeave) }

func joinAndLeave(t *testing.T, l *lab) {
	said := &complaints{Handler: slog.DiscardHandler}
	var nodes []*Node
	for _, id := range []string{"node-1", "node-2", "node-3", "node-4"} {
		o := config.Options{NodeID: id}
		if len(nodes) > 0 {
			o.JoinAddr = nodes[0].httpAddr
		}
		c := create(t, l.place(o))
		c.logger = slog.New(said)
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, c)
	}
	for _, c := range nodes {
		await(t, c, "three copies of everything", func(top *topology.Topology) bool { return healthy(top, 3) })
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := nodes[3].Leave(ctx); err != nil {
		t.Errorf("leave: %v", err)
	}
	if text := said.all(); text != "" {
		t.Errorf("they complain:\n%s", text)
	}
}
