package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

// inspection leads the replicas of one partition through the steps of a comparison or a repair. Any node can run one.
//
// A node takes part in one inspection at a time, so it needs room for only one more state, and no comparison sees half
// of a repair. Inspections reserve their nodes in the order of the IDs, and therefore never wait for each other in a
// cycle. The end of a stream releases everything.
type inspection struct {
	streams map[string]*netutil.JSONStream
	// answers has the last answer of each node.
	answers map[string]verdict.Answer
}

// instruction is one step of an inspection. The methods of inspected describe the fields.
type instruction struct {
	Kind    requestKind
	Index   uint64          `json:",omitempty"`
	Source  string          `json:",omitempty"`
	Verdict verdict.Verdict `json:",omitzero"`
}

// inspect waits until it has reserved the replicas on some nodes. The caller must close the result.
func (m *Manager) inspect(ctx context.Context, record *topology.Table, partition int, nodes []string) *inspection {
	in := &inspection{streams: make(map[string]*netutil.JSONStream), answers: make(map[string]verdict.Answer)}
	request := newRequest(requestInspection, record, partition, 0)
	for _, node := range slices.Sorted(slices.Values(nodes)) {
		var answer verdict.Answer
		stream, err := m.request(ctx, node, request)
		if err == nil {
			in.streams[node] = stream
			err = stream.Receive(&answer)
		}
		if err != nil {
			answer.Problem = err.Error()
		}
		in.answers[node] = answer
	}
	return in
}

func (in *inspection) close() {
	for _, stream := range in.streams {
		stream.Close()
	}
}

// working returns the sorted nodes that have completed every step.
func (in *inspection) working() []string {
	hasFailed := func(node string) bool { return in.answers[node].Problem != "" }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(in.answers)), hasFailed)
}

// highestIndex returns the highest Index in the answers of the working nodes.
func (in *inspection) highestIndex() (index uint64) {
	for _, node := range in.working() {
		index = max(index, in.answers[node].Index)
	}
	return index
}

// instruct runs a step on some reserved nodes at the same time, and stores their answers.
func (in *inspection) instruct(step instruction, nodes ...string) {
	answers := make([]verdict.Answer, len(nodes))
	var running sync.WaitGroup
	for i, node := range nodes {
		running.Go(func() {
			if err := cmp.Or(in.streams[node].Send(step), in.streams[node].Receive(&answers[i])); err != nil {
				answers[i].Problem = "it has stopped, or takes too long: " + err.Error()
			}
		})
	}
	running.Wait()
	for i, node := range nodes {
		in.answers[node] = answers[i]
	}
}

// err returns the problems in the last answers, or nil.
func (in *inspection) err() (err error) {
	for _, node := range slices.Sorted(maps.Keys(in.answers)) {
		if problem := in.answers[node].Problem; problem != "" {
			err = errors.Join(err, fmt.Errorf("node %s: %s", node, problem))
		}
	}
	return err
}

// inspected is the side of an inspection that one replica runs.
type inspected struct {
	replica *replica
	answer  verdict.Answer
	// export and copy are a snapshot and the machine that runs in it. They may be nil.
	export *Export
	copy   Instance
	// copiesBefore is copier.installed at the start. A verdict does not apply to a later state.
	copiesBefore int64
}

// serveInspection serves a requestInspection. r may be nil.
func (m *Manager) serveInspection(ctx context.Context, stream *netutil.JSONStream, r *replica) {
	if r == nil {
		_ = stream.Send(verdict.Answer{Problem: errNoReplica.Error()}) // The other node reports its own error.
		return
	}
	if m.inspecting.Acquire(ctx, 1) != nil {
		return
	}
	ctx, cancel := withEndOf(ctx, r.ctx)
	end := sync.OnceFunc(func() {
		cancel()
		m.inspecting.Release(1)
	})
	detach(func() {
		defer end()
		(&inspected{replica: r, copiesBefore: r.copier.installed.Load()}).serve(ctx, stream, end)
	})
	<-ctx.Done()
}

// serve follows the instructions until the stream ends. It calls giveUp if the application hangs.
func (in *inspected) serve(ctx context.Context, stream *netutil.JSONStream, giveUp func()) {
	r := in.replica
	limit := 2 * r.machine.slowStepTimeout()
	defer func() {
		defer time.AfterFunc(limit, giveUp).Stop()
		r.comparer.isRepairSource.Store(false)
		in.dropCopy()
	}()
	in.answer = r.describe()
	for {
		var step instruction
		if stream.Send(in.answer) != nil || stream.Receive(&step) != nil {
			return
		}
		overdue := time.AfterFunc(limit, giveUp)
		if step.Source != "" || step.Verdict.NeedsCopy {
			overdue.Stop() // A copy takes as long as the network needs.
		}
		err := guard.Isolate(func() error { return in.follow(ctx, step) })
		overdue.Stop()
		in.answer.Problem = ""
		if err != nil {
			in.answer.Problem, in.answer.LacksRoom, in.answer.IsBusy = err.Error(), lacksRoom(err), isNotReady(err)
		}
	}
}

func (in *inspected) follow(ctx context.Context, step instruction) error {
	switch step.Kind {
	case requestCopy:
		return in.openCopy(ctx)
	case requestChecksum:
		return in.computeChecksum(ctx, step.Index)
	case requestVerdict:
		return in.acceptVerdict(ctx, step.Verdict)
	case requestCheckpoint:
		return in.becomeSource(ctx, step.Index)
	case requestReplacement:
		return in.replaceFrom(ctx, step.Source)
	case requestRepaired:
		return in.finishRepair(ctx, step.Index)
	}
	return fmt.Errorf("unknown step %q: upgrade this node", step.Kind)
}
