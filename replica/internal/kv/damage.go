package kv

import (
	"errors"
	"fmt"
)

// ErrDamaged matches every *DamageError.
var ErrDamaged = errors.New("stored data is damaged")

// DamageError reports keys that a store cannot read. The rest of the store keeps working.
// The receiver must not modify it.
type DamageError struct {
	// Span contains the unreadable keys. It may reach beyond the request, and across partitions.
	// It is empty if the store cannot be opened.
	Span Span
	// File is the path of the damaged file.
	File string
	// Err is the cause, such as a checksum mismatch.
	Err error
}

// Error names the file, the keys and the cause.
func (e *DamageError) Error() string {
	if len(e.Span.End) == 0 {
		return fmt.Sprintf("%v: file %s: %v", ErrDamaged, e.File, e.Err)
	}
	return fmt.Sprintf("%v: file %s, keys [%x, %x): %v", ErrDamaged, e.File, e.Span.Start, e.Span.End, e.Err)
}

// Is reports whether target is ErrDamaged.
func (e *DamageError) Is(target error) bool { return target == ErrDamaged }

// Unwrap returns the cause.
func (e *DamageError) Unwrap() error { return e.Err }

// SplitDamage separates damage, which a node survives, from the other errors of a store. At most one result is not nil.
func SplitDamage(err error) (*DamageError, error) {
	if damage, ok := errors.AsType[*DamageError](err); ok {
		return damage, nil
	}
	return nil, err
}
