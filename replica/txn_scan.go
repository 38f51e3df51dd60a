package replica

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// Scan returns the entries whose keys start with prefix, in key order. The prefix must contain the whole tag.
// The result includes the keys that the transaction has written before the loop starts.
//
// The transaction runs again if another write adds, changes or removes a key in the part of the range that was
// fetched. Use [Limit] to keep that part small. A value that cannot be decoded is reported as by [Table.Scan].
func (v TxnTable[V]) Scan(prefix string, options ...ScanOption) iter.Seq2[Entry[V], error] {
	return func(yield func(Entry[V], error) bool) {
		keys := protocol.Range{Table: v.table.name, Prefix: prefix}
		for _, option := range options {
			option(&keys)
		}
		err := v.check(prefix)
		if err == nil {
			err = v.txn.scan(keys, func(record *protocol.Record) bool { return yield(v.table.namedEntry(record)) })
		}
		if err != nil {
			yield(Entry[V]{}, err)
		}
	}
}

// scan merges the pages of a range with the attempt's writes.
func (txn *Txn) scan(keys protocol.Range, yield func(*protocol.Record) bool) error {
	if keys.Limit < 0 {
		return txn.fail(fmt.Errorf("%w: the limit is %d: use a positive number, or 0 for none", ErrInvalid, keys.Limit))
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
				ErrTooLarge, protocol.MaxPrefixReads))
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
