package protocol

import (
	"fmt"

	"github.com/cespare/xxhash/v2"
)

// SuspectTable returns the name of the internal table in which package reconcile keeps the crash records of a table.
// No application can declare it, because it has a control character.
func SuspectTable(table string) string {
	return fmt.Sprintf("\x01suspects-%016x", xxhash.Sum64String(table))
}
