package service

import (
	"context"
	"fmt"
	"sync"

	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// DeclareQuery adds a query to a declared state machine. The error is ErrInvalid if the name is taken.
func (s *Service) DeclareQuery(table, name string, query machine.Query) error {
	return s.declare(func() error {
		queries := s.declared[table].queries
		if queries[name] != nil {
			return fmt.Errorf("%w: query %q of %q is declared twice: share one", tableerr.ErrInvalid, name, table)
		}
		queries[name] = query
		return nil
	})
}

// startQuery runs a query of a state machine on this node.
func (s *Service) startQuery(in *incoming) disposition {
	if _, ok := s.admitRouting(in); !ok {
		return completed
	}
	name := in.Request.Method.Name
	table := s.declared[in.Request.Keys[0].Table]
	if table == nil || table.queries[name] == nil {
		in.refuse(protocol.StatusUnknownMethod, fmt.Sprintf(
			"node %s does not declare query %.130q of the state machine %q: deploy it on all nodes before calling it",
			s.nodeID, name, in.Request.Keys[0].Table))
		return completed
	}
	ctx, cancel := context.WithCancel(s.tasks.Context())
	in.cancelRead = cancel
	// The function may never return, so neither a canceled request nor Stop waits for it.
	takeResponse := context.AfterFunc(ctx, func() {
		in.refuse(protocol.StatusRedirect, "node "+s.nodeID+" has not finished the query")
	})
	var running sync.WaitGroup
	running.Go(func() {
		defer cancel()
		response := s.machines.Query(ctx, &in.Request, table.queries[name])
		if takeResponse() {
			in.Response = response
			in.Complete()
		}
	})
	return started
}
