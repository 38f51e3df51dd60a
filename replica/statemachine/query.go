package statemachine

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// ErrNoAnswer means that the state has no answer yet. The function of a query returns it to keep [Query.Wait] waiting.
const ErrNoAnswer = tableerr.ErrNoAnswer

// Query reads a state machine from any node or client, and writes nothing to the log. Q is the type of its question,
// and A that of its answer. Create it with [NewQuery] or [DialQuery]. Its methods may be called concurrently.
type Query[Q, A any] struct {
	raw *rawtable.Table
	// method has no Argument.
	method    protocol.Method
	questions *codec.Typed[Q]
	answers   *codec.Typed[A]
	clarifier *codec.Clarifier
	// node is nil in a client.
	node attach.Node
}

// NewQuery declares a function that reads a machine on the key's primary. Call it before Start, with the same name and
// types on every node. If the declaration is invalid, Start returns the error, and so does every call.
//
// read has the rules of the function of [Set.Read], and may run several times for one call. Its context ends when the
// caller leaves. Its answer may share memory with the machine. Its error or panic fails only the call.
//
// A client that may read the key may call the query, so read should return only data of that key. Only a client
// that may read all keys can pass the empty key, as [Query.AskAll] does. A function that reads its whole partition
// should therefore return an error for any other key.
func NewQuery[M Machine[C, R], C, R, Q, A any](
	set *Set[M, C, R], name string, read func(ctx context.Context, machine M, key string, question Q) (A, error),
) *Query[Q, A] {
	q, err := DialQuery[Q, A](&set.Proposer, name)
	switch {
	case set.raw.Err() != nil: // New has reported it.
	case err != nil:
		err = set.service.Reject(err)
	case read == nil:
		err = set.service.Reject(fmt.Errorf("%w: the function of query %q is nil", replica.ErrInvalid, name))
	default:
		err = set.service.DeclareQuery(set.raw.Name(), name,
			func(ctx context.Context, opened machine.Instance, key string, call protocol.Method) ([]byte, error) {
				return q.serve(call, func(question Q) (A, error) {
					return read(ctx, opened.(*instance[M, C, R]).machine, key, question)
				})
			})
	}
	if err != nil {
		return &Query[Q, A]{raw: rawtable.Invalid(set.raw.Name(), err)}
	}
	q.node = attach.Of(set.node)
	return q
}

// DialQuery returns a query that the nodes declare with [NewQuery], for a Proposer of [Dial]. Only Q and A have to be
// given. It does not use the network. The error reports an invalid name or type.
func DialQuery[Q, A, C, R any](p *Proposer[C, R], name string) (*Query[Q, A], error) {
	questions, questionErr := codec.For[Q](nil)
	answers, answerErr := codec.For[A](nil)
	if err := cmp.Or(p.raw.Err(), checkName(name), questionErr, answerErr); err != nil {
		return nil, fmt.Errorf("statemachine: query %q: %w", name, err)
	}
	method := protocol.Method{Name: name, Codecs: questions.Name() + "," + answers.Name()}
	return &Query[Q, A]{
		raw: p.raw, method: method, questions: questions, answers: answers,
		clarifier: questions.Clarifier(protocol.MaxValueBytes),
	}, nil
}

// Ask runs the query on the machine of the key's partition. That has every command that was acknowledged before the
// call, so the answer is linearizable. The question and the answer each have at most 1 MiB when encoded. Ask ignores
// the fields of an answer that A lacks.
//
// Ask retries through a failover, and gives up with replica.ErrUnavailable as Propose does. An error of the function
// keeps its text, and errors.Is finds a [replica.Error] in it. The other errors of package replica are ErrDenied,
// ErrTooLarge, ErrPanicked, ErrTypeMismatch, and ErrUnknownMethod if the primary runs a build without the query.
func (q *Query[Q, A]) Ask(ctx context.Context, key string, question Q) (A, error) {
	return q.call(ctx, key, question, q.raw.Query)
}

// Wait is Ask, but waits while the function returns [ErrNoAnswer]. The primary runs the function again after commands
// of the partition, so it may miss an answer that a later command has taken away. The wait continues through failovers,
// moves and splits, and WithTimeout limits only the first run.
//
// If ctx ends the wait, the error matches both ErrNoAnswer and the cause of ctx. A node that stops ends the waits of
// its own callers with ErrNoAnswer and clusterkit.ErrStopped. A waiting call counts as a watch, and fails with
// replica.ErrTooManyWatches above the client's limit.
func (q *Query[Q, A]) Wait(ctx context.Context, key string, question Q) (A, error) {
	// Asking first tells a state without an answer from a primary that does not respond.
	answer, err := q.Ask(ctx, key, question)
	if !errors.Is(err, ErrNoAnswer) {
		return answer, err
	}
	waitCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	if q.node != nil {
		stop := context.AfterFunc(q.node.Accepting(), cancel)
		defer stop()
	}
	answer, err = q.call(waitCtx, key, question, q.raw.WatchQuery)
	if err != nil && waitCtx.Err() != nil {
		err = fmt.Errorf("%w: %w", ErrNoAnswer, cmp.Or(tableerr.Cause(ctx), attach.ErrStopped))
	}
	return answer, err
}

// call passes the encoded question to send, and decodes the answer.
func (q *Query[Q, A]) call(
	ctx context.Context, key string, question Q, send func(context.Context, string, protocol.Method) ([]byte, error),
) (zero A, err error) {
	method, err := q.encode(question)
	if err != nil {
		return zero, err
	}
	encoded, err := send(ctx, key, method)
	if err != nil {
		return zero, err
	}
	return q.decode(encoded)
}

// encode returns the query with its question. It also reports an invalid declaration.
func (q *Query[Q, A]) encode(question Q) (method protocol.Method, err error) {
	if err := q.raw.Err(); err != nil {
		return method, err
	}
	method = q.method
	if method.Argument, err = q.questions.Encode(question); err != nil {
		return method, fmt.Errorf("statemachine: encode the question of query %q: %w", method.Name, err)
	}
	method.Argument = q.clarifier.Clarify(method.Argument)
	return method, nil
}

func (q *Query[Q, A]) decode(encoded []byte) (zero A, _ error) {
	answer, err := q.answers.Decode(encoded)
	if err != nil {
		return zero, fmt.Errorf("statemachine: read the answer of query %q: %w", q.method.Name, err)
	}
	return answer, nil
}

// serve is the primary's side of call.
func (q *Query[Q, A]) serve(call protocol.Method, read func(Q) (A, error)) ([]byte, error) {
	if call.Codecs != q.method.Codecs {
		return nil, fmt.Errorf("%w: query %q uses the codecs %s, but the caller uses %.40s: declare the same types",
			replica.ErrTypeMismatch, call.Name, q.method.Codecs, call.Codecs)
	}
	question, err := q.questions.DecodeAll(call.Argument) // Without one of its fields, it would be another question.
	if err != nil {
		return nil, fmt.Errorf("statemachine: read the question of query %q: %w", call.Name, err)
	}
	answer, err := read(question)
	if err != nil {
		return nil, err
	}
	encoded, err := q.answers.Encode(answer)
	return encoded, cmp.Or(err, tableerr.CheckSize("answer", encoded))
}
