package protocol

import "strings"

// Range selects the keys of a table that start with Prefix. If Prefix contains a hash tag, all such keys are in one
// partition.
type Range struct {
	Table, Prefix string
	// Start is where a scan begins. It divides the keys: a forward scan reads those that are not less than Start, and
	// a reverse scan reads the others. An empty Start selects all keys in both directions.
	Start string
	// Reverse makes an OpScan read in descending order.
	Reverse bool
	// Limit is the maximum number of records in a page. Zero leaves that to the server.
	Limit int
	// KeysOnly omits the values.
	KeysOnly bool
	// OfLog makes an OpScan ask whether the state machine Table has been used. The page has one empty record if the
	// partition's log has had a command or a restored snapshot. Only nodes may ask.
	OfLog bool
}

// Compare orders two keys as the scan returns them. Its result is that of [strings.Compare] in a forward scan.
func (r *Range) Compare(a, b string) int {
	if r.Reverse {
		return strings.Compare(b, a)
	}
	return strings.Compare(a, b)
}

// StartAt returns the Start with which the scan begins at key.
func (r *Range) StartAt(key string) string {
	if r.Reverse {
		return KeyAfter(key)
	}
	return key
}

// StartAfter returns the Start with which the scan continues after key. A reverse scan cannot continue after the empty
// key, which is its last.
func (r *Range) StartAfter(key string) string {
	if r.Reverse {
		return key
	}
	return KeyAfter(key)
}

// NextStart returns the Start of the page that follows a page of the range, or "" if that page ends the range.
func (r *Range) NextStart(page *Response) string {
	if !page.More || len(page.Records) == 0 {
		return ""
	}
	return r.StartAfter(page.Records[len(page.Records)-1].Name)
}

// ReadUntil returns the keys that the scan passes from Start until next, which is a later Start. An empty next stands
// for the end of the range.
func (r *Range) ReadUntil(next string) Read {
	read := Read{Key: Key{Table: r.Table, Name: r.Prefix}, IsRange: true, Start: r.Start, End: next}
	if r.Reverse {
		read.Start, read.End = read.End, read.Start
	}
	return read
}
