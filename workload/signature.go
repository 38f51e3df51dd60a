package workload

import (
	"context"
	"fmt"
	"reflect"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/workload/internal/call"
)

// signature is the typed side of a function or a query.
type signature[T, R any] struct {
	function  *call.Function
	arguments encoding[T]
	results   encoding[R]
}

// declareFunction completes the declaration of a function or a query. It panics if that is invalid.
func declareFunction[T, R any](
	node *clusterkit.ClusterKit, d call.Declaration, f func(context.Context, clusterkit.FencingToken, T) (R, error),
) signature[T, R] {
	s := signature[T, R]{arguments: encodingOf[T](d.Name), results: encodingOf[R](d.Name)}
	s.arguments.clarifier = s.arguments.typed.Clarifier(call.MaxItemBytes)
	d.Codecs = s.arguments.typed.Name() + "," + s.results.typed.Name()
	if f != nil {
		d.NewRun = func() call.Run { return s.newRun(f) }
	}
	function, err := setOf(node).addFunction(d)
	mustDeclare(err)
	s.function = function
	return s
}

func (s *signature[T, R]) newRun(f func(context.Context, clusterkit.FencingToken, T) (R, error)) call.Run {
	var argument T // The items share these variables, which saves two allocations for each.
	var result R
	return func(ctx context.Context, token ownership.Token, item, out []byte) (_ []byte, err error) {
		if !s.arguments.flat.Decode(item, &argument) {
			if argument, err = s.arguments.typed.DecodeAll(item); err != nil {
				return out, &call.Refusal{Reason: fmt.Errorf("read the argument: %w", err)}
			}
		}
		if result, err = f(ctx, clusterkit.FencingToken(token), argument); err != nil {
			return out, err
		}
		extended, err := s.results.append(out, &result)
		if err != nil {
			return out, fmt.Errorf("the function has run, but its result cannot be sent: %s", err.Error())
		}
		return extended, nil
	}
}

// encodeArgument appends the encoding of *v to a buffer, and returns it.
func (s *signature[T, R]) encodeArgument(buffer *[]byte, v *T) ([]byte, error) {
	start := len(*buffer)
	extended, err := s.arguments.append(*buffer, v)
	if size := len(extended) - start; err == nil && size > call.MaxItemBytes {
		err = fmt.Errorf("the argument has %d bytes: send at most %d", size, call.MaxItemBytes)
	}
	if err != nil {
		return nil, outcome.Wrap(topology.ErrInvalid, fmt.Errorf("call %q: %w", s.function.Name, err))
	}
	*buffer = extended
	return extended[start:], nil
}

func (s *signature[T, R]) decodeResult(encoded []byte, result *R) (err error) {
	if s.results.flat.Decode(encoded, result) {
		return nil
	}
	if *result, err = s.results.typed.Decode(encoded); err != nil {
		return outcome.Wrap(topology.ErrUnknown, fmt.Errorf("call %q: read the result: %w", s.function.Name, err))
	}
	return nil
}

// encoding converts the arguments or the results of a function.
type encoding[V any] struct {
	typed     *codec.Typed[V]
	flat      *codec.Flat[V]   // nil for most types with lists or maps
	clarifier *codec.Clarifier // nil for results
}

// encodingOf panics if V cannot be sent.
func encodingOf[V any](name string) encoding[V] {
	typed, err := codec.For[V](nil)
	if err != nil {
		panic(fmt.Errorf("%w: %q cannot send the type %v: %w", topology.ErrInvalid, name, reflect.TypeFor[V](), err))
	}
	return encoding[V]{typed: typed, flat: typed.Flat()}
}

func (e *encoding[V]) append(b []byte, v *V) ([]byte, error) {
	if extended, ok := e.flat.Append(b, v); ok {
		return extended, nil
	}
	encoded, err := e.typed.Encode(*v)
	if err != nil {
		return nil, err
	}
	return append(b, e.clarifier.Clarify(encoded)...), nil
}
