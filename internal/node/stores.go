package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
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

// openStores opens what was attached, and has it run. DataDir must be this process's.
func (n *Node) openStores() error {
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

// archived is an archive by the name of its type, which is the same on all nodes.
type archived struct {
	name string
	archive
}

func (n *Node) archives() (all []archived) {
	for _, s := range n.attached() {
		if a, ok := s.self.(archive); ok {
			all = append(all, archived{strings.TrimPrefix(fmt.Sprintf("%T", s.self), "*"), a})
		}
	}
	slices.SortFunc(all, func(a, b archived) int { return cmp.Compare(a.name, b.name) })
	return all
}

// Export returns the piece of a backup that begins somewhere: one store follows the other.
func (n *Node) Export(ctx context.Context, from string) (ckhttp.Piece, error) {
	name, from, _ := strings.Cut(from, "/")
	all := n.archives()
	i := slices.IndexFunc(all, func(a archived) bool { return name == "" || a.name == name })
	if i < 0 {
		return ckhttp.Piece{}, unarchived(name)
	}
	data, next, err := all[i].Export(ctx, from)
	p := ckhttp.Piece{Store: all[i].name, Data: data}
	switch {
	case next != "":
		p.Next = p.Store + "/" + next
	case i+1 < len(all):
		p.Next = all[i+1].name + "/"
	}
	return p, err
}

// Import puts a piece of a backup back.
func (n *Node) Import(ctx context.Context, p ckhttp.Piece) error {
	for _, a := range n.archives() {
		if a.name == p.Store {
			return a.Import(ctx, p.Data)
		}
	}
	return unarchived(p.Store)
}

func unarchived(name string) error {
	if name == "" {
		return nil
	}
	return fmt.Errorf("%w: the program of this node keeps no %s: ask one that does", topology.ErrNotFound, name)
}
