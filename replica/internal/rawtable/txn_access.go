package rawtable

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Check returns an error unless the transaction may use the key or prefix.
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
	if t.verified.Load() {
		return nil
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

// Loaded returns the record of a key that the attempt has loaded or written, and otherwise the zero record.
func (txn *Txn) Loaded(key protocol.Key) protocol.Record { return txn.records[key] }

// Set stores the result of encode when the attempt commits. encode receives the result of Loaded.
func (txn *Txn) Set(
	t *Table, key string, options WriteOptions, encode func(known protocol.Record) ([]byte, error),
) error {
	if err := txn.checkWrite(t, key, &options); err != nil {
		return err
	}
	encoded, err := encode(txn.Loaded(t.Key(key)))
	if err != nil {
		return txn.fail(err)
	}
	return txn.buffer(protocol.Mutation{Key: t.Key(key), Value: encoded, TTL: options.ttl})
}

// Delete removes a key when the attempt commits.
func (txn *Txn) Delete(t *Table, key string, options WriteOptions) error {
	if err := txn.checkWrite(t, key, &options); err != nil {
		return err
	}
	return txn.buffer(protocol.Mutation{Key: t.Key(key), Delete: true})
}

// Scan merges the pages of a range with the attempt's writes.
func (txn *Txn) Scan(t *Table, keys protocol.Range, yield func(*protocol.Record) bool) error {
	if err := txn.Check(t, keys.Prefix); err != nil {
		return err
	}
	keys.Table = t.name
	if keys.Limit < 0 {
		return txn.fail(fmt.Errorf("%w: the limit is %d: use a positive number, or 0 for none",
			tableerr.ErrInvalid, keys.Limit))
	}
	var written []string
	for key := range txn.mutations {
		if key.Table == keys.Table && strings.HasPrefix(key.Name, keys.Prefix) {
			written = append(written, key.Name)
		}
	}
	remaining := cmp.Or(keys.Limit, math.MaxInt)
	readSlot := len(txn.write.Reads)
	for pageRecords := router.FirstPageRecords; ; pageRecords = min(4*pageRecords, 1<<16) {
		keys.Limit = min(pageRecords, remaining)
		names, end, err := txn.readPage(keys, readSlot)
		if err != nil {
			return err
		}
		for _, name := range written {
			if name >= keys.Start && (end == "" || name <= end) {
				names = append(names, name)
			}
		}
		slices.Sort(names)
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
		if end == "" || txn.err != nil {
			return txn.err
		}
		keys.Start = protocol.KeyAfter(end)
	}
}

// readPage adds a page to txn.records and returns its keys. end is its last key, or "" if it ends the range.
// All pages of a scan share the read txn.write.Reads[slot], which the first page appends.
func (txn *Txn) readPage(keys protocol.Range, slot int) (names []string, end string, err error) {
	isFirst := slot == len(txn.write.Reads)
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
	response, err := txn.send(&protocol.Request{Op: protocol.OpScan, Range: keys})
	if err != nil {
		return nil, "", err
	}
	if isFirst {
		prefix := protocol.Key{Table: keys.Table, Name: keys.Prefix}
		read := protocol.Read{Key: prefix, IsRange: true, Start: keys.Start, Index: response.ReadIndex}
		txn.write.Reads = append(txn.write.Reads, read)
	}
	if response.More && len(response.Records) > 0 {
		end = response.Records[len(response.Records)-1].Name
	}
	txn.write.Reads[slot].End = end
	for _, record := range response.Records {
		if err := txn.remember(protocol.Key{Table: keys.Table, Name: record.Name}, record); err != nil {
			return nil, "", err
		}
		names = append(names, record.Name)
	}
	return names, end, nil
}
