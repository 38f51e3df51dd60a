package engines

import (
	"encoding/json"
	"errors"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

const indexKey, accountPrefix = "index", "account/"

// badgerLedger is the ledger on badger, for amounts that cannot overflow. It stores each account as one JSON value.
type badgerLedger struct{ db *badger.DB }

// openBadger turns on SyncWrites, because DB.Sync skips a memtable that has just become full; see
// scripts/dependencies/badger-sync-skips-full-memtable.sh. The sizes are small because a node has one database per
// partition.
func openBadger(dir string) (*badgerLedger, error) {
	db, err := badger.Open(badger.DefaultOptions(dir).WithSyncWrites(true).WithLogger(nil).
		WithMemTableSize(256 << 10).WithValueThreshold(1 << 10).WithValueLogFileSize(1 << 20).
		WithCompression(options.None).WithBlockCacheSize(0).WithNumCompactors(2))
	if err != nil {
		return nil, err
	}
	return &badgerLedger{db}, nil
}

func (b *badgerLedger) Applied() (index uint64, err error) {
	err = b.db.View(func(txn *badger.Txn) error { return get(txn, indexKey, &index) })
	return index, err
}

func (b *badgerLedger) Apply(c statemachine.Command[ledger.Change]) (result ledger.Result, err error) {
	err = b.db.Update(func(txn *badger.Txn) error {
		var account ledger.Account
		if err := get(txn, accountPrefix+c.Key, &account); err != nil {
			return err
		}
		outcome := changeAccount(&account, c)
		result = ledger.Result{Outcome: outcome, Balance: account.Balance}
		return errors.Join(set(txn, accountPrefix+c.Key, account), set(txn, indexKey, c.Index))
	})
	return result, err
}

func changeAccount(account *ledger.Account, c statemachine.Command[ledger.Change]) ledger.Outcome {
	change := c.Value
	i, exists := slices.BinarySearchFunc(account.Entries, change.ID, func(entry ledger.Entry, id string) int {
		return strings.Compare(entry.ID, id)
	})
	switch {
	case change.Delete && !exists:
		return ledger.UnknownEntry
	case !change.Delete && exists:
		return ledger.DuplicateEntry
	case change.Delete && account.Entries[i].Amount > account.Balance,
		!change.Delete && -change.Amount > account.Balance:
		return ledger.Overdraft
	case change.Delete:
		account.Balance -= account.Entries[i].Amount
		account.Entries = slices.Delete(account.Entries, i, i+1)
	default:
		account.Balance += change.Amount
		entry := ledger.Entry{ID: change.ID, Amount: change.Amount, Time: c.Time.UTC()}
		account.Entries = slices.Insert(account.Entries, i, entry)
	}
	return ledger.Accepted
}

// Snapshot copies all keys in one read transaction into a new database. It avoids DB.Backup, which reads in several
// transactions, so its index would not match its accounts; see
// scripts/dependencies/badger-backup-splits-transaction.sh. The copy is never incremental, which loses keys, and never
// goes into a used database, whose old values can win.
func (b *badgerLedger) Snapshot() func(dir string) error {
	return func(dir string) error {
		target, err := openBadger(dir)
		if err != nil {
			return err
		}
		batch := target.db.NewWriteBatch()
		err = b.scan("", func(key string, value []byte) error { return batch.Set([]byte(key), value) })
		return errors.Join(err, batch.Flush(), target.Close())
	}
}

// Sync has nothing to do, because each commit is durable.
func (b *badgerLedger) Sync() error { return nil }

func (b *badgerLedger) Close() error { return b.db.Close() }

// Prune deletes single keys. DropPrefix would also delete "tenant-10" with "tenant-1".
func (b *badgerLedger) Prune(keep func(tenant string) bool) error {
	batch := b.db.NewWriteBatch()
	err := b.scan(accountPrefix, func(key string, _ []byte) error {
		if keep(strings.TrimPrefix(key, accountPrefix)) {
			return nil
		}
		return batch.Delete([]byte(key))
	})
	return errors.Join(err, batch.Flush())
}

func (b *badgerLedger) Checksum() (uint64, error) {
	hash := fnv.New64a()
	err := b.scan(accountPrefix, func(key string, value []byte) error {
		return json.NewEncoder(hash).Encode([][]byte{[]byte(key), value})
	})
	return hash.Sum64(), err
}

func (b *badgerLedger) accounts() (Accounts, error) {
	accounts := make(Accounts)
	err := b.scan(accountPrefix, func(key string, value []byte) error {
		var account ledger.Account
		err := json.Unmarshal(value, &account)
		accounts[strings.TrimPrefix(key, accountPrefix)] = account
		return err
	})
	return accounts, err
}

// scan visits the keys with a prefix in order, in one read transaction. The function may keep the value.
func (b *badgerLedger) scan(prefix string, visit func(key string, value []byte) error) error {
	return b.db.View(func(txn *badger.Txn) error {
		iterator := txn.NewIterator(badger.IteratorOptions{Prefix: []byte(prefix)})
		defer iterator.Close()
		for iterator.Rewind(); iterator.Valid(); iterator.Next() {
			value, err := iterator.Item().ValueCopy(nil)
			if err != nil {
				return err
			}
			if err := visit(string(iterator.Item().Key()), value); err != nil {
				return err
			}
		}
		return nil
	})
}

// get decodes the value of a key. It leaves value unchanged if the key does not exist.
func get(txn *badger.Txn, key string, value any) error {
	item, err := txn.Get([]byte(key))
	if errors.Is(err, badger.ErrKeyNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	return item.Value(func(encoded []byte) error { return json.Unmarshal(encoded, value) })
}

func set(txn *badger.Txn, key string, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return txn.Set([]byte(key), encoded)
}
