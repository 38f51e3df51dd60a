package tablebackup

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// Changes
//
// Suppose that an archiver has read partition 3 up to entry 900. A second later, it sends that position, together with
// those of all other partitions, as the cursor of an export. The node asks each primary for the entries that follow,
// and responds with one Page for each. Any node can serve the next request.

// The cursors that a client may build. All others are opaque.
const (
	changesCursorPrefix    = "changes:"
	partitionsCursorPrefix = "partitions:"
)

// Position identifies an entry in the log of a partition. The zero value means that the reader has no position.
type Position struct {
	Epoch uint64 `json:"epoch"`
	Index uint64 `json:"index"`
}

// ChangesRequest says what a reader of changes has seen. The zero value asks where the logs end now.
type ChangesRequest struct {
	// Version is the Changes.Version of the last response.
	Version uint64 `json:"version,omitempty"`
	// Positions has one element for each partition of that response.
	Positions []Position `json:"positions,omitempty"`
	// Continues means that the reader takes drops, restores and losses from Changes.Catalog and Changes.Lost, and wants
	// pages despite those. A node of release 0.1.0 ignores it, and responds with an Interruption.
	Continues bool `json:"continues,omitempty"`
	// Reader, unless it is empty, asks the nodes to keep what follows Positions, as far as their disks allow. That ends
	// with the next request of that name, or after ten minutes.
	Reader string `json:"reader,omitempty"`
}

// Cursor returns the cursor of an export whose only chunk is a Changes.
func (r ChangesRequest) Cursor() string { return encodeCursor(changesCursorPrefix, r) }

// Selection is a subset of the partitions.
type Selection struct {
	// Partitions are distinct indexes below Count, the number of partitions, in ascending order.
	Partitions []int `json:"partitions"`
	Count      int   `json:"count"`
}

// Cursor returns the first cursor of an export that has only the selected partitions.
func (s Selection) Cursor() string { return encodeCursor(partitionsCursorPrefix, s) }

func encodeCursor(prefix string, request any) string {
	encoded, _ := json.Marshal(request) // Both types always have a JSON form.
	return prefix + string(encoded)
}

// ParseChangesCursor reverses ChangesRequest.Cursor. It returns nil for another kind of cursor.
func ParseChangesCursor(cursor string) (*ChangesRequest, error) {
	return parseCursor[ChangesRequest](changesCursorPrefix, cursor)
}

// ParseSelectionCursor reverses Selection.Cursor. It returns nil for another kind of cursor.
func ParseSelectionCursor(cursor string) (*Selection, error) {
	return parseCursor[Selection](partitionsCursorPrefix, cursor)
}

func parseCursor[T any](prefix, cursor string) (request *T, _ error) {
	encoded, found := strings.CutPrefix(cursor, prefix)
	if !found {
		return nil, nil
	}
	request = new(T)
	if err := json.Unmarshal([]byte(encoded), request); err != nil {
		return nil, fmt.Errorf("the cursor is malformed: %w", err)
	}
	return request, nil
}

// Changes is the response to a ChangesRequest.
type Changes struct {
	// Format is Version.
	Format int `json:"format"`
	// Version is a topology version that is at least as new as the request and all pages.
	Version uint64 `json:"version"`
	// Partitions is the number of partitions in that version.
	Partitions int `json:"partitions"`
	// Interruption, unless it is empty, names a split, a drop, a restore or a loss since the request's version. No log
	// describes those, so the reader needs a new backup. The response then has no pages. See also
	// ChangesRequest.Continues.
	Interruption string `json:"interruption,omitempty"`
	// Lost has the partitions that may have lost acknowledged writes since the request's version, in ascending order.
	Lost []int `json:"lost,omitempty"`
	// Catalog has the Tables and the Hash of that version, and those Dropped since the request's. It is nil if the two
	// versions are equal. The pages may mix the entries of a dropped or restored table with those of its successor.
	Catalog *Catalog `json:"catalog,omitempty"`
	// EmptyMachine is the archive of a state machine that has had no command. It is set together with Catalog.
	EmptyMachine []byte `json:"empty_machine,omitempty"`
	// Pages is ordered by partition, and omits the partitions that have not responded.
	Pages []Page `json:"pages,omitempty"`
	// More means that an immediate request would get further changes, because the response or a page is full.
	More bool `json:"more,omitempty"`
	// Time is the wall clock of the node when it responded.
	Time time.Time `json:"time"`
}

// Page has the changes of one partition that follow the reader's position.
type Page struct {
	Partition int `json:"partition"`
	// Through is the position at which to continue.
	Through Position `json:"through"`
	// More means that the log has later entries. Otherwise the changes up to Through include every write that was
	// acknowledged before the request.
	More bool `json:"more,omitempty"`
	// Gap, unless it is empty, says why the changes up to Through are missing. The page then has no Entries, and
	// Through is the end of the log. The same holds for a reader without a position.
	Gap string `json:"gap,omitempty"`
	// Clock is a value that the partition's clock had at least Age before the node responded, and after the request.
	Clock time.Duration `json:"clock"`
	Age   time.Duration `json:"age,omitempty"`
	// StartsEpoch means that a new epoch directly follows the reader's position. It has set the partition's clock back
	// to that of the last entry.
	StartsEpoch bool `json:"starts_epoch,omitempty"`
	// Entries is the result of a LogPacker.
	Entries []byte `json:"entries,omitempty"`
}
