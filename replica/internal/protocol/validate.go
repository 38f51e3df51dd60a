package protocol

import (
	"fmt"
	"slices"
	"strings"
)

// Error is a request's violation of the protocol.
type Error struct {
	// Status is StatusInvalid or StatusTooLarge.
	Status  Status
	Message string
}

func (e *Error) Error() string { return e.Message }

func invalid(format string, args ...any) *Error {
	return &Error{Status: StatusInvalid, Message: fmt.Sprintf(format, args...)}
}

func checkLimit(what string, size, limit int) *Error {
	if size <= limit {
		return nil
	}
	return &Error{Status: StatusTooLarge, Message: fmt.Sprintf("%s is %d, and the limit is %d", what, size, limit)}
}

// firstError returns the first argument that is not nil.
func firstError(errs ...*Error) *Error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// itemOverhead exceeds the number of bytes that a mutation or call adds to a log entry, apart from
// its keys and values.
const itemOverhead = 96

// Size returns an upper bound of the bytes that the mutation adds to a log entry.
func (m *Mutation) Size() int {
	// The key occurs in the record, and in the old and the new entry of the expiry index.
	return itemOverhead + 3*(len(m.Key.Table)+len(m.Key.Name)) + len(m.Value)
}

// Size returns an upper bound of the bytes that the call adds to the log entry of a write with that scope.
func (c *Call) Size(scope Key) int {
	size := itemOverhead + len(c.Result)
	if c.IdempotencyKey != "" {
		// The record that remembers the call is an item of its own.
		size += itemOverhead + 3*(len(scope.Table)+len(scope.Name)+len(c.IdempotencyKey))
		size += min(len(c.Result), MaxRememberedResultBytes)
	}
	return size
}

// Size returns an upper bound of the size of the write's log entry.
func (w *Write) Size() int {
	size := w.Log.size(w.Scope)
	for i := range w.Mutations {
		size += w.Mutations[i].Size()
	}
	for i := range w.Calls {
		size += w.Calls[i].Size(w.Scope)
	}
	return size
}

// Validate returns nil if the request is well-formed and within the limits.
func (r *Request) Validate() *Error {
	if r.Partition < 0 {
		return invalid("partition %d is negative", r.Partition)
	}
	if err := checkLimit("the number of keys", len(r.Keys), MaxItems); err != nil {
		return err
	}
	if len(r.Trace) > MaxTraceBytes {
		return checkLimit("the length of the trace context", len(r.Trace), MaxTraceBytes)
	}
	for _, key := range r.Keys {
		if err := key.validate(); err != nil {
			return err
		}
	}
	switch r.Op {
	case OpGet, OpGetStale, OpExport, OpReadLog:
		return nil
	case OpReadLogs:
		return r.Logs.validate(r.PartitionCount)
	case OpGetForUpdate:
		return r.validateGetForUpdate()
	case OpWatchKey, OpDescribe:
		return r.requireOneKey()
	case OpScan, OpChanges:
		if r.Op == OpChanges && r.Range.Reverse {
			return invalid("changes have only the order of the log: ask for them without Reverse")
		}
		return firstError(
			Key{Table: r.Range.Table, Name: r.Range.Prefix}.validate(),
			// The smallest name after a key is one byte longer.
			checkLimit("the length of the start key", len(r.Range.Start), MaxKeyBytes+1),
			r.Filter.validate(),
		)
	case OpWrite:
		return r.Write.validate()
	case OpQuery, OpWatchQuery:
		return firstError(
			r.requireOneKey(), checkLimit("the size of the question in bytes", len(r.Method.Argument), MaxValueBytes))
	case OpMethod:
		if len(r.Write.Calls) != 1 || len(r.Write.Mutations) > 0 || len(r.Write.Reads) > 0 || r.Write.ChangesLog() {
			return invalid("a method request needs exactly one call, and no mutations or reads")
		}
		return firstError(
			r.requireOneKey(),
			r.Write.validate(),
			r.Method.Condition.validate(),
			checkLimit("the size of the argument in bytes", len(r.Method.Argument), MaxValueBytes),
		)
	}
	return invalid("unknown operation %d: upgrade this node", r.Op)
}

func (r *Request) requireOneKey() *Error {
	if len(r.Keys) != 1 {
		return invalid("operation %d needs exactly one key, and has %d", r.Op, len(r.Keys))
	}
	return nil
}

func (k Key) validate() *Error {
	if strings.IndexByte(k.Table, 0) >= 0 {
		return invalid("the table name contains a NUL byte")
	}
	return firstError(
		checkLimit("the length of the table name", len(k.Table), MaxTableBytes),
		checkLimit("the length of the key", len(k.Name), MaxKeyBytes),
	)
}

func (c Condition) validate() *Error {
	if c > IfExists {
		return invalid("unknown condition %d: upgrade this node", c)
	}
	return nil
}

func (w *Write) validate() *Error {
	if len(w.Calls) == 0 {
		return invalid("the write has no call")
	}
	if err := firstError(
		checkLimit("the number of calls", len(w.Calls), MaxItems),
		checkLimit("the number of reads", len(w.Reads), MaxItems),
		checkLimit("the number of written keys", len(w.Mutations), MaxItems),
		w.Scope.validate(),
		w.validateCalls(),
		validateReads(w.Reads),
		w.validateMutations(),
		w.validateLog(),
	); err != nil {
		return err
	}
	return checkLimit("the size of the write in bytes", w.Size(), MaxWriteBytes)
}

func (w *Write) validateCalls() *Error {
	for i := range w.Calls {
		call := &w.Calls[i]
		if call.Fence.Partition < 0 {
			return invalid("partition %d of the fence is negative", call.Fence.Partition)
		}
		if err := firstError(
			checkLimit("the length of the idempotency key", len(call.IdempotencyKey), MaxIdempotencyKeyBytes),
			checkLimit("the size of the result in bytes", len(call.Result), MaxValueBytes),
		); err != nil {
			return err
		}
	}
	idempotencyKey := func(call *Call) (string, bool) { return call.IdempotencyKey, call.IdempotencyKey != "" }
	if hasDuplicate(w.Calls, idempotencyKey) {
		return invalid("two calls of the write have the same idempotency key")
	}
	if hasDuplicate(w.Calls, func(call *Call) (CallID, bool) { return call.ID, true }) {
		return invalid("two calls of the write have the same ID")
	}
	return nil
}

func validateReads(reads []Read) *Error {
	ranges := 0
	for i := range reads {
		if err := reads[i].Key.validate(); err != nil {
			return err
		}
		if reads[i].IsRange {
			ranges++
		}
	}
	return checkLimit("the number of scanned ranges", ranges, MaxPrefixReads)
}

func (w *Write) validateMutations() *Error {
	for i := range w.Mutations {
		m := &w.Mutations[i]
		if err := firstError(
			m.Key.validate(),
			checkLimit("the size of the value in bytes", len(m.Value), MaxValueBytes),
			m.Condition.validate(),
		); err != nil {
			return err
		}
		if m.TTL < NoTTL || m.TTL > MaxTTL || m.Remaining < 0 || m.Remaining > MaxTTL {
			return invalid("the TTL is negative or above 100 years")
		}
		if m.Deadline < 0 || (m.Deadline > 0 && m.TTL <= 0) {
			return invalid("the deadline is before 1970, or its key has no TTL")
		}
	}
	if w.Superseded() > 0 && len(w.Mutations) <= len(w.Calls) {
		isUnrelated := func(m Mutation) bool { return m.Key != w.Scope || m.Condition != Always }
		if !slices.ContainsFunc(w.Mutations, isUnrelated) {
			return nil
		}
	}
	if hasDuplicate(w.Mutations, func(m *Mutation) (Key, bool) { return m.Key, true }) {
		return invalid("the write changes a key twice")
	}
	return nil
}

// hasDuplicate reports whether two items have the same key. It skips the items that have none.
func hasDuplicate[T any, K comparable](items []T, keyOf func(*T) (K, bool)) bool {
	if len(items) < 2 {
		return false
	}
	seen := make(map[K]bool, len(items))
	for i := range items {
		key, ok := keyOf(&items[i])
		if ok && seen[key] {
			return true
		}
		seen[key] = ok
	}
	return false
}
