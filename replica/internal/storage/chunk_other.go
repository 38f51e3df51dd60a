//go:build !unix

package storage

// Chunks are on the Go heap here. See chunk_unix.go for the meaning of the constants.
const (
	chunkBytes = 32 << 10
	pageBytes  = chunkBytes
	chunkCost  = heapCost
)

func allocateChunk() ([]byte, error) { return make([]byte, chunkBytes), nil }

func freeChunk([]byte) error { return nil }
