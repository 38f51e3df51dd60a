package replica

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// scribbler is a tape that writes over the commands that it is given, and over its last answer.
type scribbler struct {
	tape
	answer [1]byte
}

func (m *scribbler) Apply(b *Batch) error {
	err := m.tape.Apply(b)
	for i, c := range b.Commands {
		m.answer[0], b.Commands[i].Answer = c.Body[0], m.answer[:]
		clear(c.Body)
	}
	return err
}

// TestCopiesAtTheBorder: what callers and machines do to the slices that they have given or were
// given reaches no log, no remembered answer, and no state.
func TestCopiesAtTheBorder(t *testing.T) {
	lab.Run(t, 1, true, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "tape", func(int) (Machine, error) { return new(scribbler), nil }, LogOptions{})
	}, func(l *lab.Lab[*Log]) {
		log, ctx, first := l.Running()[1].App, l.T.Context(), time.Now()
		for _, id := range []string{"a", "b", "a"} {
			command := []byte(id)
			answer, err := log.Do(ctx, "k", command, ID(id, first))
			if string(answer) != id || err != nil {
				l.T.Errorf("the answer to %q is %q, %v", id, answer, err)
			}
			clear(command)
			clear(answer)
		}
		for range 2 { // the second time the copy answers by itself
			answer, _ := log.ReadNear(ctx, "k", nil, time.Hour)
			clear(answer)
		}
		l.Start(2) // which is sent the log
		l.Healthy()
		for i, n := range l.Running() {
			if got := copyOf(n); string(got) != "ab" {
				l.T.Errorf("node %d has %q, want ab", i, got)
			}
		}
	})
}
