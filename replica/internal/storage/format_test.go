package storage

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

// Pebble raises the format of a store when it opens it, and an older pebble then refuses the store. An update of the
// dependency must therefore keep this version, or a node could not roll back.
func TestOpen_KeepsThePebbleFormat(t *testing.T) {
	db := open(t, Config{Dir: t.TempDir(), ReserveBytes: -1})
	golden.Format(t, "testdata/v1-pebble-format.golden", []byte(db.pebble.FormatMajorVersion().String()+"\n"))
}
