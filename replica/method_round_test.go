package replica

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

// board has the kinds of fields in which a value in memory can differ from a decoded one.
type board[E any] struct {
	Scores      map[string]int
	Moves       []int `json:",omitempty"`
	Left, Right *int
	Cache       int `json:"-" cbor:"-"`
	Text        string
	Extra       E
}

// boardSteps are what a method may do to a board. A call has several, so it can change the board and then fail.
var boardSteps = []string{
	"score", "adopt defaults", "append", "overwrite", "empty", "alias", "increment", "cache", "unstorable",
	"oversize", "delete", "ttl", "fail", "panic", "unstorable result",
}

// boardGame runs a method as a round does.
type boardGame[E any] struct {
	method *method[board[E], []string, any]
	state  combiner.State
	// defaults stands for a package-level variable.
	defaults map[string]int
}

func newBoardGame[E any](t rapid.TB, c Codec, stored []byte) *boardGame[E] {
	g := &boardGame[E]{defaults: map[string]int{"a": 100}}
	g.state = combiner.State{Exists: stored != nil, Value: stored, Shared: new(any)}
	g.method = &method[board[E], []string, any]{
		table: &Table[board[E]]{values: rawtable.Values[board[E]]{Codec: typedCodec[board[E]](t, c)}},
		f:     g.play, arguments: typedCodec[[]string](t, nil), results: typedCodec[any](t, nil),
	}
	return g
}

func typedCodec[V any](t rapid.TB, c Codec) *codec.Typed[V] {
	typed, err := codec.For[V](c)
	if err != nil {
		t.Fatal(err)
	}
	return typed
}

// play returns a description of the board that it has received.
func (g *boardGame[E]) play(b *board[E], state *KeyState, steps []string) (any, error) {
	seen := fmt.Sprintf("%#v %#v %v %v %#v", b.Scores, b.Moves, b.Left == b.Right, b.Cache, b.Extra)
	for _, step := range steps {
		switch step {
		case "delete":
			state.Delete()
		case "ttl":
			state.SetTTL(protocol.MaxTTL)
		case "fail":
			return nil, errRefusedByTest
		case "panic":
			panic("a bug")
		case "unstorable result":
			return make(chan int), nil
		default:
			g.change(b, step)
		}
	}
	return seen, nil
}

// change panics if the board lacks the part to change, which is one more way to fail.
func (g *boardGame[E]) change(b *board[E], step string) {
	switch step {
	case "score":
		b.Scores["a"]++
	case "adopt defaults":
		b.Scores = g.defaults
	case "append":
		b.Moves = append(b.Moves, len(b.Moves))
	case "overwrite":
		b.Moves[0]++
	case "empty":
		b.Moves = []int{}
	case "alias":
		b.Left = new(1)
		b.Right = b.Left
	case "increment":
		*b.Left++
	case "cache":
		b.Cache++
	case "unstorable":
		b.Extra = any(7).(E) // An interface would come back with another type.
	case "oversize":
		b.Text = strings.Repeat("x", MaxValueBytes)
	}
}

// call returns the encoded result, or the first line of the error.
func (g *boardGame[E]) call(t rapid.TB, steps ...string) string {
	before := g.state
	before.Value = bytes.Clone(before.Value)
	argument, _ := g.method.arguments.Encode(steps) // Strings are always valid.
	var result []byte
	err := guard.Call(func() (err error) {
		result, err = g.method.run("key", &g.state, protocol.Method{Argument: argument})
		return err
	})
	if err == nil {
		return string(result)
	}
	if !reflect.DeepEqual(g.state, before) {
		t.Fatalf("%q has changed the key despite its error: %v", steps, err)
	}
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}

// countingJSON is a custom codec that counts how often it decodes.
type countingJSON struct{ decodes int }

func (*countingJSON) Name() string                  { return "counting" }
func (*countingJSON) Marshal(v any) ([]byte, error) { return json.Marshal(v) }

func (c *countingJSON) Unmarshal(data []byte, v any) error {
	c.decodes++
	return json.Unmarshal(data, v)
}

func TestMethod_BehavesAlikeAloneAndInARound(t *testing.T) {
	t.Run("cbor", rapid.MakeCheck(func(t *rapid.T) { compareRoundWithSingleCalls[int](t, codec.CBOR) }))
	t.Run("cbor with any", rapid.MakeCheck(func(t *rapid.T) { compareRoundWithSingleCalls[any](t, codec.CBOR) }))
	t.Run("json", rapid.MakeCheck(func(t *rapid.T) { compareRoundWithSingleCalls[any](t, codec.JSON) }))
	t.Run("custom", rapid.MakeCheck(func(t *rapid.T) { compareRoundWithSingleCalls[int](t, &countingJSON{}) }))
}

func compareRoundWithSingleCalls[E any](t *rapid.T, c Codec) {
	const newerField = "OfANewerBuild"
	var stored []byte
	hasNewerField := rapid.Bool().Draw(t, "has a newer field")
	if hasNewerField {
		stored, _ = c.Marshal(map[string]int{newerField: 1}) // Every codec supports this map.
	}
	alone, together := newBoardGame[E](t, c, stored), newBoardGame[E](t, c, stored)
	keepsContract := func(steps []string) bool { // A method must not change a package-level variable.
		return !slices.Contains(steps, "adopt defaults") || !slices.Contains(steps, "score")
	}
	calls := rapid.SliceOfN(rapid.SampledFrom(boardSteps), 1, 3).Filter(keepsContract)
	for _, steps := range rapid.SliceOfN(calls, 5, 20).Draw(t, "calls") {
		alone.state.Shared = new(any)
		if got, want := together.call(t, steps...), alone.call(t, steps...); got != want {
			t.Fatalf("%q returns %q in a round, and %q alone", steps, got, want)
		}
		got, want := together.state, alone.state
		if !bytes.Equal(got.Value, want.Value) || got.TTL != want.TTL || together.defaults["a"] != 100 {
			t.Fatalf("%q stores %+v in a round, and %+v alone; defaults: %v", steps, got, want, together.defaults)
		}
		hasNewerField = hasNewerField && got.Exists
		if bytes.Contains(got.Value, []byte(newerField)) != hasNewerField {
			t.Fatalf("%q stores %q; want the newer field: %t", steps, got.Value, hasNewerField)
		}
	}
}

func TestMethod_DecodesOnceForEachCall(t *testing.T) {
	const calls = 20
	for _, other := range []string{"append", "fail"} {
		counter := &countingJSON{}
		game := newBoardGame[int](t, counter, nil)
		counter.decodes = 0 // The declaration has probed the codec.
		for range calls / 2 {
			game.call(t, "append")
			game.call(t, other)
		}
		if counter.decodes > calls { // A table reads back whatever a custom codec writes.
			t.Errorf("%d calls of append and %s have decoded %d times", calls, other, counter.decodes)
		}
	}
}

func TestMethod_DoesNotDecodeAPlainValueAgain(t *testing.T) {
	const names = 1000 // The decoder allocates each of them.
	stored, err := codec.CBOR.Marshal(board[[]struct{ Name string }]{
		Extra: slices.Repeat([]struct{ Name string }{{"a name"}}, names),
	})
	must(t, err)
	game := newBoardGame[[]struct{ Name string }](t, nil, stored)
	game.method.f = func(b *board[[]struct{ Name string }], _ *KeyState, steps []string) (any, error) {
		b.Moves = append(b.Moves, 1)
		if slices.Contains(steps, "fail") {
			return nil, errRefusedByTest
		}
		return "", nil
	}
	allocations := testing.AllocsPerRun(10, func() {
		game.call(t, "fail")
		game.call(t, "succeed")
	})
	if allocations >= names {
		t.Errorf("two calls of a round make %v allocations", allocations)
	}
}
