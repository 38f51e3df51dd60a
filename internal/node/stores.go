package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// store is what the application keeps in DataDir.
type store struct {
	self any
	open func(config.Options) error
	run  func(context.Context) error
}

// Attach has a store live with the node, and returns the one of its type that does.
func (n *Node) Attach(self any, open func(config.Options) error, run func(context.Context) error) any {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.stores {
		if reflect.TypeOf(s.self) == reflect.TypeOf(self) {
			return s.self
		}
	}
	if !n.started {
		n.stores = append(n.stores, store{self, open, run})
	}
	return self
}

func (n *Node) attached() []store {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stores
}

// Gauges sends how the stores are that say so: package replica's.
func (n *Node) Gauges(send func(name, help, store string, value float64)) {
	for _, s := range n.attached() {
		if g, ok := s.self.(interface {
			Gauges(send func(name, help, store string, value float64))
		}); ok {
			g.Gauges(send)
		}
	}
}

// replicated returns the names of the stores that every node must have: package replica's.
func (n *Node) replicated() (names []string) {
	for _, s := range n.attached() {
		if r, ok := s.self.(interface{ Stores() []string }); ok {
			names = append(names, r.Stores()...)
		}
	}
	slices.Sort(names)
	return names
}

// readBegun finds the stores that have begun: each leaves a file of its name. It is an error if the program
// lacks one, whose copies would fall behind, and pass for in-sync when it is back.
func (n *Node) readBegun() error {
	marks, err := os.ReadDir(filepath.Join(n.config.DataDir, "stores"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("clusterkit: %w", err)
	}
	for _, mark := range marks {
		if name := mark.Name(); !slices.Contains(n.replicated(), name) {
			return fmt.Errorf("clusterkit: DataDir %s has the store %q, which the program lacks: declare its tables "+
				"or its log before Start; to give it up, stop all nodes and delete %[2]s and stores/%[2]s in each "+
				"DataDir", n.config.DataDir, name)
		}
		n.begun = append(n.begun, mark.Name())
	}
	return nil
}

// openStores opens what was attached, and has it run. DataDir must be this process's.
func (n *Node) openStores() error {
	if err := n.readBegun(); err != nil {
		return err
	}
	for _, s := range n.attached() {
		o := n.config.Options
		o.Logger = n.logger
		if err := s.open(o); err != nil {
			return fmt.Errorf("clusterkit: open what is attached to the node: %w", err)
		}
		n.task(fmt.Sprintf("%T", s.self), s.run)
	}
	return nil
}

// archive is an attached store whose data belongs into a backup.
type archive interface {
	Export(ctx context.Context, from string) (piece json.RawMessage, next string, err error)
	Import(ctx context.Context, piece json.RawMessage) error
}

// archives returns the attached ones by the names of their types, which are the same on all nodes.
func (n *Node) archives() map[string]archive {
	all := make(map[string]archive)
	for _, s := range n.attached() {
		if a, ok := s.self.(archive); ok {
			all[strings.TrimPrefix(fmt.Sprintf("%T", s.self), "*")] = a
		}
	}
	return all
}

// Export returns the piece of a backup that begins somewhere: one store follows the other.
func (n *Node) Export(ctx context.Context, from string) (ckhttp.Piece, error) {
	name, from, _ := strings.Cut(from, "/")
	all := n.archives()
	names := slices.Sorted(maps.Keys(all))
	i := slices.IndexFunc(names, func(one string) bool { return name == "" || one == name })
	if i < 0 {
		return ckhttp.Piece{}, unarchived(name)
	}
	data, next, err := all[names[i]].Export(ctx, from)
	p := ckhttp.Piece{Store: names[i], Data: data}
	switch {
	case next != "":
		p.Next = p.Store + "/" + next
	case i+1 < len(names):
		p.Next = names[i+1] + "/"
	}
	return p, err
}

// Import puts a piece of a backup back.
func (n *Node) Import(ctx context.Context, p ckhttp.Piece) error {
	if a, ok := n.archives()[p.Store]; ok {
		return a.Import(ctx, p.Data)
	}
	return unarchived(p.Store)
}

func unarchived(name string) error {
	if name == "" {
		return nil
	}
	return fmt.Errorf("%w: the program of this node keeps no %s: ask one that does", topology.ErrNotFound, name)
}
