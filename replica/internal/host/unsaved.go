package host

import (
	"errors"
	"fmt"
	"io"

	"github.com/skshohagmiah/clusterkit/topology"
)

// ErrSnapshot: the partition's state fails to write a snapshot. It takes no changes until it has,
// since they would fill the log that all share.
var ErrSnapshot = errors.New("its snapshot fails, and is tried again every second: mend the machine")

// blamed returns a snapshot whose errors are ErrSnapshot, but for those of where it is written to.
func blamed(snapshot func(io.Writer) error) func(io.Writer) error {
	return func(to io.Writer) error {
		w := watched{to: to}
		err := snapshot(&w)
		if err != nil && !w.failed {
			return fmt.Errorf("%w: %w", ErrSnapshot, err)
		}
		return err
	}
}

// watched is a writer that remembers whether it has failed.
type watched struct {
	to     io.Writer
	failed bool
}

func (w *watched) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	w.failed = w.failed || err != nil
	return n, err
}

// suspend has this copy take no changes until it is saved. The caller holds the lock.
func (p *partition) suspend(err error) {
	if p.unsaved == nil {
		p.h.logger.Error("a partition takes no changes on this node", "partition", p.index, "error", err)
	}
	p.unsaved = fmt.Errorf("%s on node %s: %w", topology.Name(p.index), p.h.self, err)
	p.h.store.unsaved.Store(true)
}
