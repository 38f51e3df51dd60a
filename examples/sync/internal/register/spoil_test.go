package register

import (
	"errors"
	"log/slog"
	"math"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/store"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/wire"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
)

// alone is the Configs and the Transport of a single replica.
type alone struct {
	nodeConfigs
	r *Replica
}

func (a alone) Config(partition int) Config { return a.r.Config(partition) }

func (a alone) Ask(to Member, kind byte, body []byte, answers chan<- Answer) {
	a.r.Handle(kind, body, func(kind byte, body []byte) {
		answers <- Answer{From: to, Kind: kind, Body: body}
	})
}

// single returns the only member of partition 0.
func single(t *testing.T) *Replica {
	t.Helper()
	s, err := store.Open(t.TempDir(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	r := NewReplica(Member{Node: "a", Store: "s"}, disk{s})
	t.Cleanup(func() {
		r.Close()
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := r.Adopt(map[int]Config{0: {Number: 1, Old: []Member{r.self}}}); err != nil {
		t.Fatal(err)
	}
	return r
}

// TestAClientLeavesRoomForTheNextWrite: clients give records their versions. The highest
// that one can make up is taken or refused, and the next write counts all the same.
func TestAClientLeavesRoomForTheNextWrite(t *testing.T) {
	t.Parallel()
	r := single(t)
	a := alone{r: r}
	c := NewCoordinator(a, a)
	for _, tc := range []struct {
		epoch uint64
		kind  byte
	}{{math.MaxUint64, answerFailed}, {uint64(time.Now().UnixMicro()), answerOK}} {
		answers := make(chan Answer, 1)
		his := store.Record{
			Key: "k", Value: []byte("his"),
			Version: store.Version{Epoch: tc.epoch, Sequence: math.MaxUint64, Writer: math.MaxUint64},
		}
		a.Ask(r.self, kindPut, encodePut(1, &his), answers)
		if got := <-answers; got.Kind != tc.kind {
			t.Errorf("version %v is answered with %d %s, want %d", his.Version, got.Kind, got.Body, tc.kind)
		}
		if err := c.Write(t.Context(), 0, "k", []byte("mine"), false); err != nil {
			t.Fatal(err)
		}
		if got, _, err := c.Read(t.Context(), 0, "k"); string(got) != "mine" || err != nil {
			t.Errorf("after version %v a write left %q, %v", his.Version, got, err)
		}
	}
}

// TestClientsCopyNothing: a client asks what a Coordinator asks, and only a node copies.
func TestClientsCopyNothing(t *testing.T) {
	t.Parallel()
	r := single(t)
	for kind, may := range map[byte]bool{
		kindGet: true, kindPut: true, kindConfig: true, kindDigest: false, kindFetch: false, kindSynced: false,
	} {
		body := head(0, 1, 0)
		if kind == kindPut {
			body = encodePut(1, &store.Record{Key: "k", Version: store.Version{Epoch: 1}})
		}
		for who, handle := range map[string]wire.Handler{"a node": r.Handle, "a client": r.HandleClient} {
			answers := make(chan byte, 1)
			handle(kind, body, func(kind byte, _ []byte) { answers <- kind })
			if got := <-answers; (got == answerFailed) != (who == "a client" && !may) {
				t.Errorf("%s has answer %d to kind %d", who, got, kind)
			}
		}
	}
}

// TestBriefReads: who asks briefly is told how long a large value is, and the others have it,
// as small ones come to all.
func TestBriefReads(t *testing.T) {
	t.Parallel()
	a := alone{r: single(t)}
	c := NewCoordinator(a, a)
	for _, size := range []int{strangers.Large, strangers.Large + 1} {
		if err := c.Write(t.Context(), 0, "k", make([]byte, size), false); err != nil {
			t.Fatal(err)
		}
		if v, _, err := c.Read(t.Context(), 0, "k"); len(v) != size || err != nil {
			t.Errorf("%d bytes are read as %d, %v", size, len(v), err)
		}
		v, _, err := c.Read(kvapi.Brief(t.Context()), 0, "k")
		if long, ok := errors.AsType[kvapi.TooLong](err); ok != (size > strangers.Large) || ok && int(long) != size ||
			!ok && len(v) != size {
			t.Errorf("%d bytes are briefly read as %d, %v", size, len(v), err)
		}
	}
}
