//go:build clusterkit_next

package fsm

import (
	"bytes"
	"compress/flate"
	"errors"
	"io"
)

// maxInflatedBytes limits the size of a decompressed entry or snapshot.
const maxInflatedBytes = 1 << 30

// The test build compresses the entries and snapshots of cluster version 15. The normal build cannot read them.
func init() { encodings[15] = encoding{pack: deflate, unpack: inflate} }

func deflate(plain []byte) ([]byte, error) {
	var packed bytes.Buffer
	w, err := flate.NewWriter(&packed, flate.BestSpeed)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(plain)
	err = errors.Join(err, w.Close())
	return packed.Bytes(), err
}

func inflate(packed []byte) ([]byte, error) {
	return io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(packed)), maxInflatedBytes))
}
