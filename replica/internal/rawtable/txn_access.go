package rawtable

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Check returns an error unless the transaction may use the key or prefix. An error also fails the attempt.
func (txn *Txn) Check(t *Table, name string) error {
	if err := cmp.Or(txn.err, t.err, tableerr.CheckKey(name)); err != nil {
		return txn.fail(err)
	}
	if t.db != txn.db {
		return txn.fail(fmt.Errorf("%w: table %q belongs to another node or client: pass that one to Transact",
			tableerr.ErrInvalid, t.name))
	}
	if tag, tagged := protocol.HashTag(name); !tagged || tag != txn.tag {
		return txn.fail(fmt.Errorf("%w: %q does not have the tag {%s}", tableerr.ErrCrossPartition, name, txn.tag))
	}
	return txn.fail(t.verify(txn.ctx, name))
}

// Read returns the record of a key, including the attempt's own writes. The record may not exist.
func (txn *Txn) Read(t *Table, key string) (protocol.Record, error) {
	if err := txn.Check(t, key); err != nil {
		return protocol.Record{}, err
	}
	err := txn.Load(t.Key(key))
	return txn.Loaded(t.Key(key)), err
}

// Load reads the keys that the attempt does not know yet, in as few requests as possible. Each must have passed Check.
func (txn *Txn) Load(keys ...protocol.Key) error {
	var missing []protocol.Key
	requested := make(map[protocol.Key]bool)
	for _, key := range keys {
		if _, known := txn.records[key]; !known && !requested[key] {
			requested[key] = true
			missing = append(missing, key)
		}
	}
	if err := txn.checkReadCount(len(missing)); err != nil {
		return err
	}
	if err := txn.claimKeys(missing); err != nil {
		return err
	}
	for len(missing) > 0 {
		response, err := txn.send(&protocol.Request{Op: protocol.OpGet, Keys: missing})
		if err != nil {
			return err
		}
		if len(response.Records) == 0 || len(response.Records) > len(missing) {
			return txn.fail(fmt.Errorf("replica: the response has %d records for %d keys",
				len(response.Records), len(missing)))
		}
		for i, record := range response.Records {
			txn.write.Reads = append(txn.write.Reads, protocol.Read{Key: missing[i], Index: response.ReadIndex})
			if err := txn.remember(missing[i], record); err != nil {
				return err
			}
		}
		missing = missing[len(response.Records):]
	}
	return nil
}

// Loaded returns the record of a key that the attempt has loaded or written, and otherwise the zero record.
func (txn *Txn) Loaded(key protocol.Key) protocol.Record { return txn.records[key] }

// checkReadCount fails the attempt unless it has room for count more reads.
func (txn *Txn) checkReadCount(count int) error {
	if len(txn.write.Reads)+count <= protocol.MaxItems {
		return nil
	}
	return txn.fail(fmt.Errorf("%w: the transaction reads more than %d keys: use Scan",
		tableerr.ErrTooLarge, protocol.MaxItems))
}

// remember stores a record that was read, unless the attempt already knows the key.
func (txn *Txn) remember(key protocol.Key, record protocol.Record) error {
	if _, known := txn.records[key]; known {
		return nil
	}
	record.Name = key.Name
	txn.records[key] = record
	txn.readRecords++
	txn.readBytes += len(record.Name) + len(record.Value)
	if txn.readRecords > protocol.MaxItems {
		txn.readBytes += protocol.RecordOverhead // Nothing else limits the number of records that scans return.
	}
	if txn.readBytes > maxTxnReadBytes {
		return txn.fail(fmt.Errorf("%w: the transaction reads more than %d bytes: divide it",
			tableerr.ErrTooLarge, maxTxnReadBytes))
	}
	if err := txn.held.Grow(record.Size()); err != nil {
		return txn.fail(err)
	}
	return nil
}

// Set stores the result of encode when the attempt commits. encode receives the result of Loaded.
func (txn *Txn) Set(
	t *Table, key string, options WriteOptions, encode func(known protocol.Record) ([]byte, error),
) error {
	if err := txn.checkWrite(t, key, &options); err != nil {
		return err
	}
	known, isKnown := txn.records[t.Key(key)]
	encoded, err := encode(known)
	if err != nil {
		return txn.fail(err)
	}
	mutation := protocol.Mutation{Key: t.Key(key), Value: encoded, TTL: options.ttl}
	if isKnown {
		mutation.Revision = txn.mutations[mutation.Key].Revision // It keeps the mark of a blind write.
	} else if err := txn.replace(t, &mutation); err != nil {
		return txn.fail(err)
	}
	return txn.buffer(mutation)
}

// Delete removes a key when the attempt commits.
func (txn *Txn) Delete(t *Table, key string, options WriteOptions) error {
	if err := txn.checkWrite(t, key, &options); err != nil {
		return err
	}
	delete(txn.pendingMerges, t.Key(key))
	return txn.buffer(protocol.Mutation{Key: t.Key(key), Delete: true})
}

// checkWrite applies Check, and evaluates the condition. The commit validates the read.
func (txn *Txn) checkWrite(t *Table, name string, options *WriteOptions) error {
	if err := txn.Check(t, name); err != nil {
		return err
	}
	key := t.Key(name)
	if options.idempotencyKey != "" || options.RevisionOut != nil {
		return txn.fail(fmt.Errorf("%w: a write in a transaction has WithIdempotencyKey or ReturnRevision: "+
			"pass it to Transact", tableerr.ErrInvalid))
	}
	if options.Err != nil || options.condition == protocol.Always {
		return txn.fail(options.Err)
	}
	if err := txn.Load(key); err != nil {
		return err
	}
	record := txn.records[key]
	state := combiner.State{Exists: record.Exists, Revision: record.Revision}
	return state.Check(options.condition, options.revision)
}

// txnWriteSize returns what a mutation counts against maxTxnWriteBytes. A log entry holds a key up to three times,
// and has spare room only for the copies of short keys.
func txnWriteSize(m *protocol.Mutation) int {
	return len(m.Key.Name) + len(m.Value) + 2*max(len(m.Key.Name)-shortKeyBytes, 0)
}

// buffer adds a mutation to the attempt.
func (txn *Txn) buffer(mutation protocol.Mutation) error {
	if replaced, ok := txn.mutations[mutation.Key]; ok {
		txn.writeBytes -= txnWriteSize(&replaced)
	}
	txn.writeBytes += txnWriteSize(&mutation)
	txn.mutations[mutation.Key] = mutation
	txn.limitWait(cmp.Or(txn.records[mutation.Key].Remaining, mutation.TTL))
	txn.records[mutation.Key] = protocol.Record{Exists: !mutation.Delete, Value: mutation.Value}
	if len(txn.mutations) > protocol.MaxItems || txn.writeBytes > maxTxnWriteBytes {
		return txn.fail(fmt.Errorf("%w: the transaction writes more than %d keys or %d bytes: divide it",
			tableerr.ErrTooLarge, protocol.MaxItems, maxTxnWriteBytes))
	}
	return nil
}

// Scan passes the records that options select from a prefix to yield, until yield returns false. It merges the stored
// records with the attempt's writes.
func (txn *Txn) Scan(t *Table, prefix string, options ScanOptions, yield func(*protocol.Record) bool) error {
	if err := txn.Check(t, prefix); err != nil {
		return err
	}
	keys, err := options.Range(prefix)
	if err != nil {
		return txn.fail(err)
	}
	keys.Table = t.name
	if keys.Limit < 0 {
		return txn.fail(fmt.Errorf("%w: the limit is %d: use a positive number, or 0 for none",
			tableerr.ErrInvalid, keys.Limit))
	}
	written := slices.Collect(maps.Keys(txn.mutations))
	remaining := cmp.Or(keys.Limit, math.MaxInt)
	scan := txnScan{keys: keys, slot: len(txn.write.Reads)}
	for pageRecords := router.FirstPageRecords; ; pageRecords = min(4*pageRecords, 1<<16) {
		keys.Limit = min(pageRecords, remaining)
		names, next, err := txn.readPage(&scan, keys)
		if err != nil {
			return err
		}
		page := keys.ReadUntil(next)
		for _, key := range written {
			if page.RangeHas(key) {
				names = append(names, key.Name)
			}
		}
		slices.SortFunc(names, keys.Compare)
		for _, name := range slices.Compact(names) {
			record := txn.records[protocol.Key{Table: keys.Table, Name: name}]
			if !record.Exists {
				continue
			}
			record.Name = name
			remaining--
			if !yield(&record) || remaining == 0 {
				return nil
			}
		}
		if next == "" || txn.err != nil {
			return txn.err
		}
		keys.Start = next
	}
}

// txnScan is what the pages of a scan have in common.
type txnScan struct {
	// keys is the range of the whole scan.
	keys protocol.Range
	// slot is the index in txn.write.Reads of the read that covers all pages. The first page appends it.
	slot int
}

// readPage adds a page to txn.records and returns its keys. next is the result of protocol.Range.NextStart.
func (txn *Txn) readPage(scan *txnScan, page protocol.Range) (names []string, next string, err error) {
	isFirst := scan.slot == len(txn.write.Reads)
	if isFirst {
		txn.scans++
		if txn.scans > protocol.MaxPrefixReads {
			return nil, "", txn.fail(fmt.Errorf("%w: the transaction has more than %d scans: scan a common prefix",
				tableerr.ErrTooLarge, protocol.MaxPrefixReads))
		}
		if err := txn.checkReadCount(1); err != nil {
			return nil, "", err
		}
	}
	response, err := txn.fetchPage(scan, page)
	if err != nil {
		return nil, "", err
	}
	if isFirst {
		txn.write.Reads = append(txn.write.Reads, protocol.Read{Index: response.ReadIndex})
	}
	next = page.NextStart(response)
	read := scan.keys.ReadUntil(next)
	read.Index = txn.write.Reads[scan.slot].Index
	txn.write.Reads[scan.slot] = read
	for _, record := range response.Records {
		if err := txn.remember(protocol.Key{Table: page.Table, Name: record.Name}, record); err != nil {
			return nil, "", err
		}
		names = append(names, record.Name)
	}
	return names, next, nil
}
