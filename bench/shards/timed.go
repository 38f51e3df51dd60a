package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	load "github.com/skshohagmiah/clusterkit/internal/lab/workload"
	"github.com/skshohagmiah/clusterkit/workload"
)

// timed is a state that records the times of its own move. All nodes share one machine, and so one clock.
type timed struct {
	padding []byte
	epoch   uint64 // of the last call
	load.Touched
}

// declareTimedState serves POST /touch, which takes a load.Touch and returns a load.Touched.
func declareTimedState(ck *clusterkit.ClusterKit, mux *http.ServeMux) {
	state := workload.NewState(ck, "timed", workload.StateOptions[*timed]{
		New: func() *timed { return new(timed) }, Save: (*timed).save, Load: loadTimed,
	})
	touch := workload.NewFunc(ck, "touch", func(t load.Touch) string { return t.Key },
		func(ctx context.Context, token clusterkit.FencingToken, t load.Touch) (touched load.Touched, _ error) {
			err := state.Update(ctx, func(value *timed) error {
				touched = value.touch(token.Epoch, t.Bytes)
				return nil
			})
			return touched, err
		})
	mux.Handle("POST /touch", respond(func(r *http.Request) (load.Touched, error) {
		var t load.Touch
		if err := json.NewDecoder(r.Body).Decode(&t); err != nil {
			return load.Touched{}, err
		}
		return touch.Call(r.Context(), t)
	}))
}

func (t *timed) touch(epoch uint64, size int) load.Touched {
	if len(t.padding) != size {
		t.padding = make([]byte, size)
		// The runtime cannot preempt one large read, so a garbage collection would stop the whole node until its end.
		for chunk := range slices.Chunk(t.padding, 64<<10) {
			_, _ = rand.Read(chunk) // never fails
		}
	}
	t.Count++
	t.Moved = t.epoch != 0 && t.epoch != epoch
	t.epoch = epoch
	t.PreviousCall, t.Call = t.Call, time.Now().UnixNano()
	return t.Touched
}

// timedHeader precedes the padding in a saved state. The time at which Save ends follows the padding.
type timedHeader struct {
	Epoch                        uint64
	Size, Count, Call, SaveStart int64
}

func (t *timed) save(w io.Writer) error {
	header := timedHeader{t.epoch, int64(len(t.padding)), t.Count, t.Call, time.Now().UnixNano()}
	if err := binary.Write(w, binary.BigEndian, header); err != nil {
		return err
	}
	if _, err := w.Write(t.padding); err != nil {
		return err
	}
	return binary.Write(w, binary.BigEndian, time.Now().UnixNano())
}

func loadTimed(r io.Reader) (*timed, error) {
	t := &timed{Touched: load.Touched{LoadStart: time.Now().UnixNano()}}
	var header timedHeader
	if err := binary.Read(r, binary.BigEndian, &header); err != nil {
		return nil, err
	}
	t.epoch, t.Count, t.Call, t.SaveStart = header.Epoch, header.Count, header.Call, header.SaveStart
	t.padding = make([]byte, header.Size)
	if _, err := io.ReadFull(r, t.padding); err != nil {
		return nil, err
	}
	err := binary.Read(r, binary.BigEndian, &t.SaveEnd)
	t.LoadEnd = time.Now().UnixNano()
	return t, err
}
