package backup

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// newRestoration returns the restore of a backup with that many chunks of keys, and as many pieces of a state machine.
// Its node passes the last part of each request to write, which returns the code of an error or "".
func newRestoration(t *testing.T, count uint64, write func(tablebackup.Part) string) *Restoration {
	t.Helper()
	machine := topology.Table{Name: "m", Options: topology.TableOptions{StateMachine: true}}
	var chunks []Chunk
	add := func(chunk tablebackup.Chunk) {
		chunk.Format = tablebackup.Version
		data, _ := json.Marshal(chunk)
		chunks = append(chunks, Chunk{Store: topology.TableStore, Data: data})
	}
	for i := range count {
		var keys tablebackup.Packer
		keys.Add(tablebackup.Entry{Table: "t", Key: fmt.Append(nil, i)})
		part := tablebackup.Part{Snapshot: tablebackup.Snapshot{ID: i + 1}, Last: true, Entries: keys.Bytes()}
		add(tablebackup.Chunk{Parts: []tablebackup.Part{part}})
	}
	for i := range count {
		snapshot := tablebackup.Snapshot{ID: count + 1, Count: 1, Machine: tablebackup.MachineOf(&machine)}
		part := tablebackup.Part{Snapshot: snapshot, Last: i == count-1, Archive: []byte{1}, Offset: i}
		add(tablebackup.Chunk{Parts: []tablebackup.Part{part}})
	}
	add(tablebackup.Chunk{Catalog: &tablebackup.Catalog{Tables: []topology.Table{{Name: "t"}, machine}}})

	r := &Restoration{file: strings.NewReader(encodeBackup(t, chunks))}
	r.client = startNode(t, func(w http.ResponseWriter, r *http.Request) {
		var request struct{ Data tablebackup.Chunk }
		if json.NewDecoder(r.Body).Decode(&request) != nil {
			return // The command has given up.
		}
		code := write(request.Data.Parts[len(request.Data.Parts)-1])
		if code != "" {
			w.WriteHeader(http.StatusConflict)
		}
		_, _ = fmt.Fprintf(w, `{"error":{"code":%q,"message":%[1]q}}`, code)
	})
	var err error
	if r.Contents, err = Verify(t.Context(), r.file, nil); err != nil {
		t.Fatal(err)
	}
	if err := r.makePlan(); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestWriteTables_OverlapsKeysAndKeepsTheOrderOfMachines(t *testing.T) {
	const count = 4 * chunksInFlight
	var keys, pieces atomic.Uint64
	full := make(chan struct{})
	r := newRestoration(t, count, func(part tablebackup.Part) string {
		if len(part.Archive) > 0 && pieces.Add(1) != part.Offset+1 {
			t.Errorf("piece %d is out of order", part.Offset)
		}
		if len(part.Entries) > 0 {
			if keys.Add(1) == chunksInFlight {
				close(full)
			}
			<-full
		}
		return ""
	})
	if err := r.writeTables(t.Context()); err != nil || keys.Load() != count || pieces.Load() != count {
		t.Errorf("got %d keys, %d pieces and %v; want %d of each", keys.Load(), pieces.Load(), err, count)
	}
}

func TestWriteTables_TakesTurnsIfTheNodeHasNoRoom(t *testing.T) {
	const count = 4 * chunksInFlight
	var requests, written atomic.Int64
	var room sync.Mutex
	full := make(chan struct{})
	r := newRestoration(t, count, func(tablebackup.Part) string {
		number := requests.Add(1)
		if number == chunksInFlight {
			close(full)
		}
		if <-full; number <= chunksInFlight {
			return "overloaded"
		}
		if !room.TryLock() {
			t.Error("two requests are in flight after an overload")
			return "conflict"
		}
		defer room.Unlock()
		written.Add(1)
		return ""
	})
	if err := r.writeTables(t.Context()); err != nil || written.Load() != 2*count {
		t.Errorf("got %d writes and %v, want %d", written.Load(), err, 2*count)
	}
}

func TestWriteTables_SendsEachChunkIntactThroughRetries(t *testing.T) {
	const count = 8 * chunksInFlight
	var attempts, written [count + 1]atomic.Int64
	r := newRestoration(t, count, func(part tablebackup.Part) string {
		id := part.Snapshot.ID
		if len(part.Entries) == 0 {
			return ""
		}
		if attempts[id].Add(1) == 1 && id%16 == 0 {
			return "overloaded"
		}
		err := tablebackup.Unpack(part.Entries, func(e tablebackup.Entry) {
			if string(e.Key) == fmt.Sprint(id-1) {
				written[id].Add(1)
			}
		})
		if err != nil {
			t.Errorf("chunk %d: %v", id, err)
		}
		return ""
	})
	if err := r.writeTables(t.Context()); err != nil {
		t.Fatal(err)
	}
	for id := 1; id <= count; id++ {
		if got := written[id].Load(); got != 1 {
			t.Errorf("the key of chunk %d was written %d times, want once", id, got)
		}
	}
}

func TestWriteTables_ReturnsTheErrorOfAnyChunk(t *testing.T) {
	const count = 2 * chunksInFlight
	for _, failing := range []uint64{1, count} {
		r := newRestoration(t, count, func(part tablebackup.Part) string {
			if part.Snapshot.ID == failing {
				return "conflict"
			}
			return ""
		})
		if err := r.writeTables(t.Context()); err == nil || !strings.Contains(err.Error(), "conflict") {
			t.Errorf("chunk %d: got %v, want the node's error", failing, err)
		}
	}
}
