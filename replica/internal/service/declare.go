package service

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/replica/internal/backup"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablehttp"
)

// Format is the part of a table's codec that does not depend on the type of its values.
type Format interface {
	Name() string
	backup.Format
}

// Table describes one of the application's tables. replica.Options documents the last three fields.
type Table struct {
	Format Format
	// HTTP serves the table on the node's HTTP API.
	HTTP           *tablehttp.Table
	TTL            time.Duration
	PrimaryOnly    bool
	OnPossibleLoss func(partition int)
}

// servedTable is a table that the node accepts requests for. An internal table has the zero value.
type servedTable struct {
	Table
	// schema caches Format.Schema.
	schema  []byte
	methods map[string]Method
	// methodSlots is a semaphore for the table's running methods. The calls of clients use clientMethodSlots.
	methodSlots, clientMethodSlots chan struct{}
}

var errDeclaredLate = fmt.Errorf("%w: declare tables, methods and reconcilers before Start", tablehost.ErrStarted)

// declare calls add, which changes the declarations, unless the node has started. It returns the error of
// add, which also makes Start fail.
func (s *Service) declare(add func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.opened {
		return errDeclaredLate
	}
	err := add()
	if err != nil {
		s.declarationErrs = append(s.declarationErrs, err)
	}
	return err
}

// Reject makes Open fail with the error of an invalid declaration, and returns that error. After Open it returns
// ErrStarted instead. The other declaring methods treat their errors in the same way.
func (s *Service) Reject(err error) error {
	return s.declare(func() error { return err })
}

// DeclareTable adds a table. The error is ErrInvalid if the name is taken.
func (s *Service) DeclareTable(name string, table Table) error {
	return s.declare(func() error {
		if s.tables[name] != nil {
			return fmt.Errorf("%w: table %q is declared twice: share one Table", tableerr.ErrInvalid, name)
		}
		slots := MaxRunningMethods()
		s.tables[name] = &servedTable{
			Table: table, schema: table.Format.Schema(), methods: make(map[string]Method),
			methodSlots: make(chan struct{}, slots), clientMethodSlots: make(chan struct{}, slots),
		}
		return nil
	})
}

// DeclareMethod adds a method to a declared table. The error is ErrInvalid if the name is taken.
func (s *Service) DeclareMethod(table, name string, run Method) error {
	return s.declare(func() error {
		methods := s.tables[table].methods
		if methods[name] != nil {
			return fmt.Errorf("replica: method %q of table %q: %w: the method is declared twice",
				name, table, tableerr.ErrInvalid)
		}
		methods[name] = run
		return nil
	})
}

// DeclareReconciler adds the Reconcile function of a table. The error is ErrInvalid if call is nil, or if the
// table already has a function.
func (s *Service) DeclareReconciler(table string, call reconcile.Func) error {
	return s.declare(func() error {
		if call == nil || s.reconcileFuncs[table] != nil {
			return fmt.Errorf("%w: table %q: call Reconcile once, with a function that is not nil",
				tableerr.ErrInvalid, table)
		}
		s.reconcileFuncs[table] = call
		s.tables[reconcile.SuspectTable(table)] = &servedTable{}
		return nil
	})
}

// tableNames returns the sorted names of the application's tables.
func (s *Service) tableNames() []string {
	names := slices.Sorted(maps.Keys(s.tables))
	return slices.DeleteFunc(names, func(name string) bool { return s.tables[name].Format == nil })
}
