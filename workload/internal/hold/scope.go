package hold

import (
	"context"
	"time"
)

// Scope is the context that the application's code gets from a hold. It tells a state which value that code may use.
//
// Suppose that a call for the key "lobby" runs while its partition is split. Its scope has the key, so a state finds
// the half that it belongs to. A job or a query works on the whole partition, whose value is then gone.
type Scope struct {
	hold *Hold
	key  string
}

type scopeKey struct{}

// ForKey returns the scope of the work of h on one key.
func (h *Hold) ForKey(key string) Scope { return Scope{hold: h, key: key} }

// ScopeOf returns the innermost scope of ctx, or nil unless that belongs to a hold of s.
func (s *Set) ScopeOf(ctx context.Context) *Scope {
	if scope, ok := ctx.Value(scopeKey{}).(*Scope); ok && scope.hold.set == s {
		return scope
	}
	return nil
}

// Value implements context.Context.
func (s *Scope) Value(key any) any {
	if key == (scopeKey{}) {
		return s
	}
	return s.hold.ctx.Value(key)
}

// Deadline implements context.Context.
func (s *Scope) Deadline() (time.Time, bool) { return s.hold.ctx.Deadline() }

// Done implements context.Context.
func (s *Scope) Done() <-chan struct{} { return s.hold.ctx.Done() }

// Err implements context.Context.
func (s *Scope) Err() error { return s.hold.ctx.Err() }

// Hold returns the hold of the work.
func (s *Scope) Hold() *Hold { return s.hold }

// Key returns the key of the work, or "" if that concerns the whole partition.
func (s *Scope) Key() string { return s.key }

// EnterState records that the work uses a state, until it calls LeaveState. It reports whether it uses one already.
func (h *Hold) EnterState() (isNested bool) { return h.accesses.Add(1) > 1 }

// LeaveState undoes EnterState.
func (h *Hold) LeaveState() { h.accesses.Add(-1) }

// NoteChange records that the work has changed a state.
func (h *Hold) NoteChange() {
	if h.isQuery {
		h.hasChanged.Store(true)
	}
}

// NoteMissedSplit records that a state has refused the work, because its partition has been split.
func (h *Hold) NoteMissedSplit() { h.hasMissedSplit.Store(true) }

// MayRepeatOnHalves reports whether a split has kept a query from reading, before that had changed a state.
func (h *Hold) MayRepeatOnHalves() bool { return h.hasMissedSplit.Load() && !h.hasChanged.Load() }
