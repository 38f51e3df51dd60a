package service

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablehttp"
)

// Declaration describes one of the application's tables.
type Declaration struct {
	// Table has the declared Name, Format, Options and Version. Requests use those of the catalog instead.
	topology.Table
	// HTTP serves the table on the node's HTTP API.
	HTTP *tablehttp.Table
	// OnPossibleLoss is as in replica.Options.
	OnPossibleLoss func(partition int)
	// Machine is set instead of HTTP and OnPossibleLoss if Options.StateMachine is.
	Machine *machine.Declaration
}

// declaredTable is a declaration with its methods.
type declaredTable struct {
	Declaration
	methods map[string]Method
	queries map[string]machine.Query
	// methodSlots is a semaphore for the table's running methods. The calls of clients use clientMethodSlots.
	methodSlots, clientMethodSlots chan struct{}
}

var errDeclaredLate = fmt.Errorf("%w: declare tables, state machines, methods, queries and reconcilers before Start",
	attach.ErrStarted)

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
func (s *Service) DeclareTable(table Declaration) error {
	name := table.Name
	return s.declare(func() error {
		if s.declared[name] != nil {
			return fmt.Errorf("%w: %s %q is declared twice: share one, or use another name",
				tableerr.ErrInvalid, table.Options.Kind(), name)
		}
		slots := MaxRunningMethods()
		s.declared[name] = &declaredTable{
			Declaration: table, methods: make(map[string]Method), queries: make(map[string]machine.Query),
			methodSlots: make(chan struct{}, slots), clientMethodSlots: make(chan struct{}, slots),
		}
		return nil
	})
}

// DeclareMethod adds a method to a declared table. The error is ErrInvalid if the name is taken.
func (s *Service) DeclareMethod(table, name string, run Method) error {
	return s.declare(func() error {
		methods := s.declared[table].methods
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
		return nil
	})
}

// Declarations implements attach.Tables.
func (s *Service) Declarations() []fsm.TableDeclaration {
	formats := s.limitedFormats()
	var declarations []fsm.TableDeclaration
	for _, name := range slices.Sorted(maps.Keys(s.declared)) {
		table := s.declared[name]
		declarations = append(declarations, fsm.TableDeclaration{
			Name: name, Format: formats[name], Options: table.Options, Version: table.Version,
		})
	}
	return declarations
}

// Limits of the positions in one format, and in all formats of a registration, which is one request to the leader.
const (
	maxFormatBytes      = 192 << 10
	maxTotalFormatBytes = 512 << 10
)

// limitedFormats returns the format of each table within the limits. Small formats leave the rest of their share to
// larger ones.
func (s *Service) limitedFormats() map[string]topology.TableFormat {
	sizes := make(map[string]int)
	for name, table := range s.declared {
		_, sizes[name] = limitFormat(table.Format, maxFormatBytes)
	}
	names := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int {
		return cmp.Or(cmp.Compare(sizes[a], sizes[b]), cmp.Compare(a, b))
	})
	formats := make(map[string]topology.TableFormat)
	room := maxTotalFormatBytes
	for i, name := range names {
		format, size := limitFormat(s.declared[name].Format, min(maxFormatBytes, room/(len(names)-i)))
		formats[name] = format
		room -= size
	}
	return formats
}

// warnOfLimitedFormats logs each table that has fields for which the cluster cannot refuse a change.
func (s *Service) warnOfLimitedFormats() {
	for name, format := range s.limitedFormats() {
		if omitted := len(s.declared[name].Format.Kinds) - len(format.Kinds); omitted > 0 {
			s.logger.Warn("a table's type is too large for the catalog, so the cluster cannot refuse a change of its "+
				"deepest fields; keep their types and stored names, or use smaller types",
				"table", name, "unchecked_fields", omitted)
		}
	}
}

// limitFormat returns a format without the deepest positions, so that the others have at most maxBytes in JSON, and
// their size. The codec still checks the kinds of all positions when it reads a value.
func limitFormat(format topology.TableFormat, maxBytes int) (limited topology.TableFormat, size int) {
	paths := slices.AppendSeq(slices.Collect(maps.Keys(format.Kinds)), maps.Keys(format.GoNames))
	slices.SortFunc(paths, func(a, b string) int {
		return cmp.Or(cmp.Compare(strings.Count(a, "."), strings.Count(b, ".")), cmp.Compare(a, b))
	})
	limited = topology.TableFormat{
		Codec: format.Codec, Kinds: make(map[string]string), GoNames: make(map[string][]string),
	}
	for _, path := range slices.Compact(paths) {
		kind, hasKind := format.Kinds[path]
		goNames, hasGoNames := format.GoNames[path]
		needed := len(path) + len(kind) + len(`"":"",`)
		for _, name := range goNames {
			needed += len(path) + len(name) + len(`"":[""],`)
		}
		if size+needed > maxBytes {
			break
		}
		size += needed
		if hasKind {
			limited.Kinds[path] = kind
		}
		if hasGoNames {
			limited.GoNames[path] = goNames
		}
	}
	return limited, size
}
