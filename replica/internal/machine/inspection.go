package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/jsonstream"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// inspection leads the replicas of one partition through the steps of a comparison or a repair. Any node can run one.
//
// A node takes part in one inspection at a time, so it needs room for only one more state, and no comparison sees half
// of a repair. Inspections reserve their nodes in the order of the IDs, and therefore never wait for each other in a
// cycle. The end of a stream releases everything.
type inspection struct {
	streams map[string]*jsonstream.Stream
	// answers has the last answer of each node.
	answers map[string]Checksum
}

// instruction is one step of an inspection. The methods of inspected describe the fields.
type instruction struct {
	Kind       requestKind
	Index      uint64 `json:",omitempty"`
	Source     string `json:",omitempty"`
	Difference string `json:",omitempty"`
	AllAgree   bool   `json:",omitempty"`
}

// inspect waits until it has reserved the replicas on some nodes. The caller must close the result.
func (m *Manager) inspect(ctx context.Context, record *topology.Table, partition int, nodes []string) *inspection {
	in := &inspection{streams: make(map[string]*jsonstream.Stream), answers: make(map[string]Checksum)}
	request := peerRequest{
		Kind: requestInspection, Storage: record.StorageName(), Created: record.Created, Partition: partition,
	}
	for _, node := range slices.Sorted(slices.Values(nodes)) {
		var answer Checksum
		stream, err := m.dialInspection(ctx, node, request)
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

func (m *Manager) dialInspection(ctx context.Context, node string, request peerRequest) (*jsonstream.Stream, error) {
	if node != m.host.ID() {
		return m.request(ctx, node, request)
	}
	near, far := net.Pipe()
	detach(func() { m.serveInspection(ctx, jsonstream.Open(ctx, far, streamLimits), request) })
	return jsonstream.Open(ctx, near, streamLimits), nil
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
	answers := make([]Checksum, len(nodes))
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

// inspected is the side of an inspection that one replica runs.
type inspected struct {
	*replica
	answer Checksum
	// export and copy are a snapshot and the machine that runs in it. They may be nil.
	export *Export
	copy   Instance
	// copiesBefore is replica.copies at the start. A verdict does not apply to a later state.
	copiesBefore int64
}

// serveInspection serves a requestInspection, and closes the stream.
func (m *Manager) serveInspection(ctx context.Context, stream *jsonstream.Stream, request peerRequest) {
	defer stream.Close()
	r := m.replica(request.Storage, request.Partition)
	if r == nil || r.machine.record.Created != request.Created {
		_ = stream.Send(Checksum{Problem: "it has no replica"}) // The other node reports its own error.
		return
	}
	if m.inspecting.Acquire(ctx, 1) != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer context.AfterFunc(r.ctx, cancel)()
	end := sync.OnceFunc(func() {
		cancel()
		m.inspecting.Release(1)
	})
	detach(func() {
		defer end()
		(&inspected{replica: r, copiesBefore: r.copies.Load()}).serve(ctx, stream, end)
	})
	<-ctx.Done()
}

// serve follows the instructions until the stream ends. It calls giveUp if the application hangs.
func (in *inspected) serve(ctx context.Context, stream *jsonstream.Stream, giveUp func()) {
	limit := 2 * in.machine.slowStepTimeout()
	defer func() {
		defer time.AfterFunc(limit, giveUp).Stop()
		in.dropCopy()
	}()
	in.mu.Lock()
	in.answer = Checksum{Index: in.applied, Differs: in.state.Checks.Differs(), IsUnsupported: !in.machine.Checksums}
	in.mu.Unlock()
	for {
		var step instruction
		if stream.Send(in.answer) != nil || stream.Receive(&step) != nil {
			return
		}
		overdue := time.AfterFunc(limit, giveUp)
		if step.Source != "" {
			overdue.Stop() // A copy takes as long as the network needs.
		}
		err := guard.Isolate(func() error { return in.follow(ctx, step) })
		overdue.Stop()
		in.answer.Problem = ""
		if err != nil {
			in.answer.Problem, in.answer.LacksRoom = err.Error(), lacksRoom(err)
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
		return in.acceptVerdict(ctx, step)
	case requestCheckpoint:
		return in.checkpointThrough(ctx, step.Index)
	case requestReplacement:
		return in.replaceFrom(ctx, step.Source)
	case requestRepaired:
		return in.finishRepair(ctx, step.Index)
	}
	return fmt.Errorf("unknown step %q: upgrade this node", step.Kind)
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
