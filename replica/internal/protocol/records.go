package protocol

import "fmt"

// KeyAfter returns the smallest key that is greater than key.
func KeyAfter(key string) string { return key + "\x00" }

// RecordOverhead is the memory of a decoded record without its name and value, in bytes.
const RecordOverhead = 96

// Size returns about how many bytes of memory the record needs.
func (r *Record) Size() int { return RecordOverhead + len(r.Name) + len(r.Value) }

// RecordsSize returns the sum of the sizes of the records.
func RecordsSize(records []Record) int {
	size := 0
	for i := range records {
		size += records[i].Size()
	}
	return size
}

// OnlyRecord returns the record in a successful response to a request for one key.
func (r *Response) OnlyRecord() (*Record, error) {
	if len(r.Records) != 1 {
		return nil, fmt.Errorf("replica: the response has %d records instead of 1", len(r.Records))
	}
	return &r.Records[0], nil
}

// IsWatch reports whether the operation is a long poll for changes.
func (op Op) IsWatch() bool { return op == OpWatchKey || op == OpChanges || op == OpWatchQuery }

// IsBackup reports whether the operation reads all tables.
func (op Op) IsBackup() bool { return op == OpExport || op.ReadsLogs() }

// ReadsLogs reports whether the operation belongs to a backup that follows the logs.
func (op Op) ReadsLogs() bool { return op == OpReadLog || op == OpReadLogs }

// IsQuery reports whether the operation reads a state machine.
func (op Op) IsQuery() bool { return op == OpQuery || op == OpWatchQuery }
