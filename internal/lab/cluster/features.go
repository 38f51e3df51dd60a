package cluster

import (
	"context"
	"time"
)

// The interfaces in this file are optional features of a Client.

// BatchWriter stores many keys in one call, which need not be atomic.
type BatchWriter interface {
	SetMany(ctx context.Context, values map[string]string) error
}

// PrefixDeleter deletes all keys with a prefix, and returns their number.
type PrefixDeleter interface {
	DeletePrefix(ctx context.Context, prefix string) (deleted int, err error)
}

// Expirer stores keys that expire.
type Expirer interface {
	SetWithTTL(ctx context.Context, key, value string, ttl time.Duration) error
}

// Depositor keeps accounts. Its Client.Get returns the sum of an account's entries as a decimal number, or "".
type Depositor interface {
	// Deposit adds an entry with the amount 1 and a new ID to an account, and returns the new balance.
	Deposit(ctx context.Context, account, id string) (balance int64, err error)
}

// Scorer keeps a game room under each key. Its Client.Get returns the points of a room as a decimal number, or "".
type Scorer interface {
	// Score adds a point to a room, and fills the room up to the given number of players.
	Score(ctx context.Context, room string, players int) error
	// Foul makes a call that the room refuses. It returns nil if it has received that refusal.
	Foul(ctx context.Context, room string) error
}

// Appender extends values. Unlike a write, an append shows if it takes effect twice.
type Appender interface {
	// Append adds a suffix to the value of a key. An absent key has the value "".
	Append(ctx context.Context, key, suffix string) error
}

// Scanner lists keys.
type Scanner interface {
	// Scan calls visit for the keys with the prefix, in key order.
	Scan(ctx context.Context, prefix string, visit func(key, value string)) error
}

// RangeReader reads consecutive keys.
type RangeReader interface {
	// ReadRange returns the values of the first keys that are greater than after, in key order.
	// The limit is their maximum number, and must be positive.
	ReadRange(ctx context.Context, after string, limit int) ([]string, error)
}

// Transactor changes several keys atomically.
type Transactor interface {
	// Transact reads the keys, which must contain the hash tag, and passes their values to change.
	// An absent key has the value "". It then stores the values that change has replaced.
	// It may call change more than once, and only the last call counts.
	Transact(ctx context.Context, tag string, keys []string, change func(values []string)) error
}

// PrefixWatcher watches all keys with a prefix.
type PrefixWatcher interface {
	// WatchPrefix calls handle for the current keys, then with EventSynced, and then for every write.
	// It returns when ctx ends or the watch fails permanently.
	WatchPrefix(ctx context.Context, prefix string, handle func(Event)) error
}

// Event is a notification of a PrefixWatcher. Only EventPut has a key and a value.
type Event struct {
	Kind       EventKind
	Key, Value string
}

// EventKind says what an Event reports.
type EventKind int

const (
	// EventPut reports a current key or a write. The value "" reports a removal.
	EventPut EventKind = iota
	// EventSynced follows the current keys.
	EventSynced
	// EventResync means that the watch has missed writes, and starts again with the current keys.
	EventResync
)
