package reconcile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// A slot of the journal has a checksum of the rest (8 bytes), the length of a key (2 bytes), and the key.
// It is free unless the checksum matches.
const (
	slotHeaderBytes = 10
	slotBytes       = slotHeaderBytes + protocol.MaxKeyBytes
)

// callJournal is a file that lists the keys whose Reconcile function is running. It only has to survive
// a crash of the process, so it is never synced. Its methods may be called concurrently.
type callJournal struct {
	file *os.File

	mu sync.Mutex
	// free and running are the offsets of slots.
	free    []int64
	running map[int64]bool
	// interrupted has the slots of the keys that an earlier process has left behind.
	interrupted map[string]int64
}

// openCallJournal reads a journal, and allocates a slot for each concurrent call.
func openCallJournal(path string) (*callJournal, error) {
	if err := fsutil.EnsurePrivateDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	data, err := os.ReadFile(path) //#nosec G304 -- in the DataDir
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600) //#nosec G304 -- in the DataDir
	if err != nil {
		return nil, err
	}
	j := &callJournal{file: file, running: make(map[int64]bool), interrupted: make(map[string]int64)}
	size := int64(len(data))
	var offset int64
	for ; offset < size || len(j.free) < MaxCalls; offset += slotBytes {
		key, used := decodeSlot(data[min(offset, size):])
		if used && !j.wasInterrupted(key) {
			j.interrupted[key] = offset
			continue
		}
		j.end(offset)
	}
	// On a full disk the node must still start. begin then reports the error if it needs the space.
	_, _ = file.WriteAt(make([]byte, offset-size), size)
	return j, nil
}

func decodeSlot(slot []byte) (key string, used bool) {
	if len(slot) < slotHeaderBytes {
		return "", false
	}
	end := slotHeaderBytes + int(binary.BigEndian.Uint16(slot[8:]))
	if end > len(slot) || binary.BigEndian.Uint64(slot) != xxhash.Sum64(slot[8:end]) {
		return "", false
	}
	return string(slot[slotHeaderBytes:end]), true
}

// begin notes that a call is about to start. It returns the argument for end.
func (j *callJournal) begin(key string) (offset int64, err error) {
	slot := make([]byte, 8, slotHeaderBytes+len(key))
	slot = binary.BigEndian.AppendUint16(slot, uint16(len(key))) //#nosec G115 -- at most MaxKeyBytes
	slot = append(slot, key...)
	binary.BigEndian.PutUint64(slot, xxhash.Sum64(slot[8:]))

	j.mu.Lock()
	offset = j.free[len(j.free)-1]
	j.free = j.free[:len(j.free)-1]
	j.running[offset] = true
	j.mu.Unlock()
	if _, err := j.file.WriteAt(slot, offset); err != nil {
		j.end(offset)
		return 0, fmt.Errorf("note the call in the DataDir: %w", err)
	}
	return offset, nil
}

// end frees a slot.
func (j *callJournal) end(offset int64) {
	_, _ = j.file.WriteAt(make([]byte, slotHeaderBytes), offset) // At worst the key gets a needless isolated call.
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.running, offset)
	j.free = append(j.free, offset)
}

func (j *callJournal) interruptedKeys() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Collect(maps.Keys(j.interrupted))
}

func (j *callJournal) wasInterrupted(key string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	_, found := j.interrupted[key]
	return found
}

// forgetInterrupted removes one of the interruptedKeys.
func (j *callJournal) forgetInterrupted(key string) {
	j.mu.Lock()
	offset := j.interrupted[key]
	delete(j.interrupted, key)
	j.mu.Unlock()
	j.end(offset)
}

// close frees the slots of the calls that still run, because they have not crashed the process.
func (j *callJournal) close() {
	j.mu.Lock()
	defer j.mu.Unlock()
	for offset := range j.running {
		_, _ = j.file.WriteAt(make([]byte, slotHeaderBytes), offset) // As in end.
	}
	_ = j.file.Close() // Nothing is buffered.
}
