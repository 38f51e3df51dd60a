package archive

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// RowChange is a change to one row, with the row before and after it.
type RowChange struct {
	// Time is by the archiver's clock. The write began no later than that.
	Time time.Time
	// Table is the catalog's record at that time. It must not be modified.
	Table *topology.Table
	Key   []byte
	// Kind is ChangePut, ChangeDelete or ChangeExpire.
	Kind tablebackup.ChangeKind
	// Old and New are nil if the row did not exist. Their Remaining counts from Time, and is at least 1 ns with a TTL.
	Old, New *tablebackup.Entry
	// Revision is that of the write. It rises with each write to the same hash tag, or to the same key without a tag.
	Revision uint64
	// TransactionTables has the table of each change that the same write has made to keys with the same hash tag,
	// including this one. An expiry is a transaction of its own, although it may share its revision with others.
	TransactionTables []string
}
