package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/leasetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/topology"
)

// restartAll crashes nodes 1 to 3, and starts them again after the downtime.
func (l *apiLab) restartAll(downtime time.Duration) {
	for i := 1; i <= 3; i++ {
		l.Crash(i)
	}
	time.Sleep(downtime)
	var starts sync.WaitGroup
	for i := 1; i <= 3; i++ {
		starts.Go(func() { wantNoError(l.T, l.Try(i)) })
	}
	starts.Wait()
	l.Healthy()
}

// isolate separates a node from the other nodes, but not from clients.
func (l *apiLab) isolate(node int) {
	for other := range l.Running() {
		if other != node {
			l.Net.Cut(nodeIP(node), nodeIP(other))
			l.Net.Cut(nodeIP(other), nodeIP(node))
		}
	}
}

// cutClient separates the clients from a node.
func (l *apiLab) cutClient(node int) {
	l.Net.Cut(clientIP, nodeIP(node))
	l.Net.Cut(nodeIP(node), clientIP)
}

// callAll makes one call of each kind, and returns their errors.
func (a *apiTables) callAll(ctx context.Context, key string) []error {
	return []error{
		errorOfCall(a.numbers.Get(ctx, key)),
		errorOfCall(a.numbers.GetStale(ctx, key, time.Second)),
		errorOfCall(a.numbers.GetMany(ctx, key)),
		a.numbers.Set(ctx, key, 1),
		a.numbers.SetMany(ctx, map[string]int{key: 1}),
		a.numbers.Delete(ctx, key),
		errorOfCall(a.numbers.Update(ctx, key, incrementNumber)),
		errorOfCall(a.add(ctx, key, 1)),
	}
}

func newUnstartedNode(t *testing.T) *clusterkit.ClusterKit {
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", DataDir: t.TempDir(), Network: simnet.New(1).Host("127.0.0.1"),
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return node
}

func TestStart_RefusesInvalidDeclarations(t *testing.T) {
	t.Parallel()
	type kit = clusterkit.ClusterKit
	valid := func(*int, *KeyState, int) (int, error) { return 0, nil }
	for name, test := range map[string]struct {
		declare func(*kit, *Table[int])
		want    error
	}{
		"empty name":   {func(n *kit, _ *Table[int]) { New[int](n, "", Options{}) }, ErrInvalid},
		"control byte": {func(n *kit, _ *Table[int]) { New[int](n, "a\x00", Options{}) }, ErrInvalid},
		"table twice":  {func(n *kit, _ *Table[int]) { New[int](n, "valid", Options{}) }, ErrInvalid},
		"TTL":          {func(n *kit, _ *Table[int]) { New[int](n, "a", Options{TTL: -1}) }, ErrInvalid},
		"timeout":      {func(n *kit, _ *Table[int]) { New[int](n, "a", Options{Timeout: -1}) }, ErrInvalid},
		"value type":   {func(n *kit, _ *Table[int]) { New[func()](n, "a", Options{}) }, ErrType},
		"node options": {func(n *kit, _ *Table[int]) { _ = Configure(n, NodeOptions{LogBytes: 1}) }, ErrInvalid},
		"nil method":   {func(_ *kit, table *Table[int]) { Method[int, int, int](table, "m", nil) }, ErrInvalid},
		"method name":  {func(_ *kit, table *Table[int]) { Method(table, "", valid) }, ErrInvalid},
		"method twice": {func(_ *kit, table *Table[int]) {
			Method(table, "m", valid)
			Method(table, "m", valid)
		}, ErrInvalid},
		"argument type": {func(_ *kit, table *Table[int]) {
			Method(table, "m", func(*int, *KeyState, chan int) (int, error) { return 0, nil })
		}, ErrType},
	} {
		node := newUnstartedNode(t)
		table := New[int](node, "valid", Options{})
		test.declare(node, table)
		if err := node.Start(); !errors.Is(err, test.want) {
			t.Errorf("%s: Start returned %v, want %v", name, err, test.want)
		}
		if err := table.Set(t.Context(), "key", 1); !errors.Is(err, ErrUnavailable) {
			t.Errorf("%s: Set returned %v after the failed start", name, err)
		}
		_ = node.Stop() // It returns the error of Start again.
	}
}

// The bubble also checks that the calls leave no goroutine behind on a node that never starts.
func TestTable_TimesOutBeforeStart(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		l := &apiLab{lab: &lab[*apiTables]{T: t}}
		node := newUnstartedNode(t)
		a := &apiTables{
			numbers: New[int](node, "numbers", Options{Timeout: time.Second}),
			blobs:   New[[]byte](node, "blobs", Options{}),
		}
		a.declareMethods()
		_, err := a.numbers.Partition("key")
		wantError(l.T, err, clusterkit.ErrNotReady)
		started := time.Now()
		errs := a.callAll(t.Context(), "key")
		for _, err := range errs {
			wantError(l.T, err, ErrUnavailable, context.DeadlineExceeded)
			wantErrorText(l.T, err, "call Start")
		}
		if elapsed := time.Since(started); elapsed != time.Duration(len(errs))*time.Second {
			t.Errorf("%d calls with a timeout of one second took %v", len(errs), elapsed)
		}
		must(l.T, node.Stop())
		for _, err := range a.callAll(t.Context(), "key") {
			wantError(l.T, err, ErrUnavailable, clusterkit.ErrStopped)
		}
	})
}

func TestTable_FailsImmediatelyAfterStopCloseOrCancel(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		node, stopped := l.kit(3), l.on(3)
		err := New[int](node, "late", Options{}).Set(l.ctx, "key", 1)
		wantError(l.T, err, clusterkit.ErrStarted)
		err = Configure(node, NodeOptions{})
		wantError(l.T, err, clusterkit.ErrStarted)
		late := Method(stopped.numbers, "late", func(*int, *KeyState, int) (int, error) { return 0, nil })
		_, err = late(l.ctx, "key", 1)
		wantError(l.T, err, clusterkit.ErrStarted)
		l.Stop(3)
		closed := l.dial()
		l.wantAbsent(closed, "key")
		must(l.T, closed.client.Close())
		canceled, cancel := context.WithCancel(l.ctx)
		cancel()

		started := time.Now()
		for cause, errs := range map[error][]error{
			clusterkit.ErrStopped: stopped.callAll(l.ctx, "key"),
			client.ErrClosed:      closed.callAll(l.ctx, "key"),
			context.Canceled:      l.on(1).callAll(canceled, "key"),
		} {
			for _, err := range errs {
				wantError(l.T, err, ErrUnavailable, cause)
			}
		}
		if elapsed := time.Since(started); elapsed > 0 {
			l.T.Errorf("the calls took %v", elapsed)
		}
		l.wantAbsent(l.on(1), "key")
	})
}

// Such a node has no topology yet, like one that has not started. But its program has done nothing wrong.
func TestTable_NamesTheMissingNodesAfterARestartWithoutAQuorum(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		for i := 1; i <= 3; i++ {
			l.Crash(i)
		}
		l.Start(1)
		for _, err := range l.on(1).callAll(l.ctx, "key") {
			wantError(l.T, err, ErrUnavailable)
			wantErrorText(l.T, err, "no quorum, waiting for 1 of ")
			wantErrorText(l.T, err, "start the missing nodes")
		}
	})
}

func TestTable_ExplainsAMissingQuorum(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		keys := []string{l.keyOn(1), l.keyOn(2)}
		l.Crash(2)
		l.Crash(3)
		l.Await(time.Minute, "node 1 reports no quorum", func() bool {
			return l.kit(1).Health().Has(topology.ProblemNoQuorum)
		})
		for _, key := range keys {
			for _, err := range l.on(1).callAll(l.ctx, key) {
				wantError(l.T, err, ErrUnavailable, context.DeadlineExceeded)
				wantErrorText(l.T, err, "quorum")
			}
		}
		started := time.Now()
		err := l.on(1).numbers.Set(l.ctx, "key", 1)
		wantError(l.T, err, ErrUnavailable)
		if elapsed := time.Since(started); elapsed != 10*time.Second {
			l.T.Errorf("the default timeout is %v, want 10s", elapsed)
		}
	})
}

func TestTable_TellsUnknownFromUnavailable(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		direct := client.WithForwarding(client.ForwardNever)
		connected, unconnected, key := l.dial(direct), l.dial(direct), l.keyOn(3)
		must(l.T, connected.numbers.Set(l.ctx, key, 1))
		l.Net.Cut(nodeIP(3), clientIP) // The requests arrive, and the responses do not.
		once := WithIdempotencyKey("once")
		_, err := connected.add(l.timeout(time.Second), key, 1, once)
		wantError(l.T, err, ErrUnknown, context.DeadlineExceeded)
		_, err = connected.numbers.Get(l.timeout(time.Second), key)
		wantError(l.T, err, ErrUnavailable)
		for _, err := range unconnected.callAll(l.ctx, key) {
			wantError(l.T, err, ErrUnavailable)
			wantErrorText(l.T, err, nodeIP(3)+":8080")
		}
		l.Net.Heal()
		_, err = connected.add(l.ctx, key, 1, once)
		must(l.T, err)
		l.wantNumber(unconnected, key, 2)
	})
}

func TestTable_RefusesWritesBelowMinInSyncReplicas(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		must(l.T, a.numbers.Set(l.ctx, "key", 1))
		must(l.T, l.kit(1).Admin().Configure(l.ctx, clusterkit.Settings{MinInSyncReplicas: 3}))
		l.Stop(3)
		l.Await(10*time.Second, "all partitions are below the minimum", func() bool {
			allRefuse := func(node int) bool {
				problems := l.kit(node).Health().Find(topology.ProblemTooFewInSync)
				return len(problems) == 1 && len(problems[0].Subject.Partitions) == 6
			}
			return allRefuse(1) && allRefuse(2)
		})
		for _, err := range a.callAll(l.ctx, "key")[3:] {
			wantError(l.T, err, ErrUnavailable, ErrTooFewReplicas)
			if errors.Is(err, context.DeadlineExceeded) {
				l.T.Errorf("the write was refused only at its deadline: %v", err)
			}
			wantErrorText(l.T, err, "MinInSyncReplicas")
		}
		l.wantNumber(a, "key", 1)
		must(l.T, l.kit(1).Admin().Configure(l.ctx, clusterkit.Settings{MinInSyncReplicas: 2}))
		must(l.T, a.numbers.Set(l.ctx, "key", 2))
	})
}

func TestNew_AddsATableByRollingRestart(t *testing.T) {
	var updated bool
	var added *Table[int]
	declare := func(node *clusterkit.ClusterKit) {
		if updated {
			added = New[int](node, "added", Options{})
		}
	}
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		stopAndCheck := l.startCounting(l.dial(), 200*time.Millisecond)
		updated = true
		var early string
		for i := 1; i <= 3; i++ {
			l.Stop(i)
			l.Start(i)
			l.awaitBalance()
			if i == 1 {
				early = l.keyOn(1)
				must(l.T, added.Set(l.ctx, early, 7))
				must(l.T, added.Set(l.ctx, l.keyOn(2), 1))
			}
		}
		l.Crash(1)
		l.wantNumber(&apiTables{numbers: added}, early, 7)
		stopAndCheck(l.on(2))
	})
}

func TestNew_AddsTheFirstTableByRollingRestart(t *testing.T) {
	t.Parallel()
	updated := false
	setup := func(node *clusterkit.ClusterKit) *apiTables {
		if !updated {
			return nil
		}
		return &apiTables{numbers: New[int](node, "numbers", Options{})}
	}
	runLab(t, 3, false, setup, func(running *lab[*apiTables]) {
		l := &apiLab{lab: running, ctx: running.T.Context()}
		updated = true
		for i := 1; i <= 3; i++ {
			l.Stop(i)
			l.Start(i)
			l.awaitBalance()
			if i == 1 {
				err := l.on(1).numbers.Set(l.ctx, l.keyOn(1), 1)
				wantError(l.T, err, ErrUnavailable, ErrUnknownTable)
			}
		}
		for i := 1; i <= 3; i++ {
			must(l.T, l.on(1).numbers.Set(l.ctx, l.keyOn(i), i))
			l.wantNumber(l.on(2), l.keyOn(i), i)
		}
		l.Stop(3)
		updated = false
		err := l.Try(3)
		wantErrorText(l.T, err, "table")
	})
}

func TestServer_RefusesMalformedRequests(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		key := l.keyOn(1)
		partition, _ := l.on(1).numbers.Partition(key)
		conn, err := l.NewClient().DialStream(l.ctx, "node-1", access.TableProtocol)
		must(l.T, err)
		caller := rpc.NewClient(conn)
		ctx, cancel := context.WithCancel(l.ctx)
		var running sync.WaitGroup
		running.Go(func() { _ = caller.Run(ctx) })
		defer running.Wait()
		defer cancel()
		send := func(payload []byte) error {
			encoded, err := caller.Call(l.timeout(time.Second), 0, payload)
			must(l.T, err)
			var response protocol.Response
			must(l.T, response.Decode(encoded))
			return tableerr.FromResponse(&response)
		}
		target := protocol.Key{Table: "numbers", Name: key}
		request := protocol.Request{Op: protocol.OpWrite, Partition: partition, PartitionCount: 6,
			Write: protocol.Write{
				Scope: target,
				Calls: []protocol.Call{{ID: protocol.CallID{1},
					Epoch: l.kit(1).Snapshot().Partitions[partition].Epoch}},
				Mutations: []protocol.Mutation{{Key: target, Value: []byte{1}}},
			}}
		valid := request.AppendTo(nil)
		for length := range valid {
			err := send(valid[:length])
			wantError(l.T, err, ErrInvalid)
		}
		err = send(append([]byte{protocol.Version + 1}, valid[1:]...))
		wantErrorText(l.T, err, "version")
		err = send(append([]byte{protocol.Version, 200}, valid[2:]...))
		wantError(l.T, err, ErrInvalid)
		for _, op := range []protocol.Op{protocol.OpGetForUpdate, protocol.OpMethod, protocol.OpDescribe,
			protocol.OpWrite} {
			err := send((&protocol.Request{Op: op, PartitionCount: 6}).AppendTo(nil))
			wantError(l.T, err, ErrInvalid)
		}
		request.Partition = (partition + 1) % 6
		if send(request.AppendTo(nil)) == nil {
			l.T.Error("another partition accepted the key")
		}
		l.wantAbsent(l.on(2), key)
		must(l.T, send(valid))
		l.wantNumber(l.on(2), key, 1)
	})
}

// writeBlobs writes count blobs of 256 KiB to the given number of keys.
func (l *apiLab) writeBlobs(a *apiTables, keys, count int) (check func(*apiTables)) {
	l.T.Helper()
	blob := make([]byte, 256<<10)
	last := make(map[string]byte)
	random := rand.NewChaCha8([32]byte{})
	for i := range count {
		key := fmt.Sprint("blob-", i%keys)
		_, _ = random.Read(blob) // A catch-up would compress anything else. It never fails.
		blob[0] = byte(i)
		last[key] = blob[0]
		must(l.T, a.blobs.Set(l.ctx, key, blob))
	}
	return func(reader *apiTables) {
		l.T.Helper()
		for key, want := range last {
			if got, err := reader.blobs.Get(l.ctx, key); err != nil || len(got) != len(blob) || got[0] != want {
				l.T.Errorf("%s is wrong: it has %d bytes, %v", key, len(got), err)
			}
		}
	}
}

func TestVolatile_RefusesWritesAtItsBudget(t *testing.T) {
	runAPI(t, apiConfig{volatile: true, options: NodeOptions{MemoryBytes: 16 << 20}}, func(l *apiLab) {
		a := l.on(1)
		blob := make([]byte, 128<<10)
		random := rand.NewChaCha8([32]byte{})
		stored := 0
		var err error
		for ; err == nil && stored*len(blob) < 16<<20; stored++ {
			_, _ = random.Read(blob) // It never fails.
			err = a.blobs.Set(l.ctx, fmt.Sprint(stored), blob)
		}
		// The outcome is unknown if the full primary transferred its role during the write.
		wantError(l.T, err, ErrFull)
		for i := range stored - 1 {
			_, err := a.blobs.Get(l.ctx, fmt.Sprint(i))
			must(l.T, err)
			must(l.T, a.blobs.Delete(l.ctx, fmt.Sprint(i)))
		}
		l.Await(time.Minute, "the deletes have made room", func() bool {
			return a.blobs.Set(l.ctx, "key", blob) == nil
		})
	})
}

func TestVolatile_KeepsRevisionsGrowingAfterDataLoss(t *testing.T) {
	runAPI(t, apiConfig{volatile: true}, func(l *apiLab) {
		a := l.dial()
		var before, after uint64
		must(l.T, a.numbers.Set(l.ctx, "key", 1, ReturnRevision(&before)))
		l.restartAll(0)
		must(l.T, a.numbers.Set(l.ctx, "key", 1, IfAbsent(), ReturnRevision(&after)))
		if after <= before {
			l.T.Errorf("the revision went from %d to %d", before, after)
		}
	})
}

func TestPrimaryOnly_ReportsPossibleLossOnlyAfterACrash(t *testing.T) {
	var tables [4]*Table[int]
	var losses [6]atomic.Int64
	declare := func(node *clusterkit.ClusterKit) {
		options := Options{PrimaryOnly: true, OnPossibleLoss: func(partition int) { losses[partition].Add(1) }}
		tables[nodeNumber(node.GetMyNodeID())] = New[int](node, "fast", options)
	}
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		l.Stop(2)
		l.Start(2)
		l.awaitBalance()
		for partition := range losses {
			if losses[partition].Load() > 0 {
				l.T.Errorf("planned moves reported a loss in partition %d", partition)
			}
		}
		key := l.keyOn(3)
		partition, _ := tables[3].Partition(key)
		must(l.T, tables[3].Set(l.ctx, key, 1))
		must(l.T, l.on(3).numbers.Set(l.ctx, key, 1)) // This write also commits the earlier one.
		l.isolate(3)
		short := l.timeout(50 * time.Millisecond)
		must(l.T, tables[3].Set(short, key, 2))
		if got, err := tables[3].Update(short, key, incrementNumber); got != 3 || err != nil {
			l.T.Errorf("Update returned %d, %v; want 3", got, err)
		}
		err := l.on(3).numbers.Set(short, key, 2)
		wantError(l.T, err, ErrUnknown)
		l.wantNumber(&apiTables{numbers: tables[1]}, key, 1)
		if losses[partition].Load() == 0 {
			l.T.Error("OnPossibleLoss was not called")
		}
		l.Net.Heal()
		l.awaitBalance()
		l.wantNumber(&apiTables{numbers: tables[3]}, key, 1)
	})
}

// registerCall is the input of an operation on a number that starts at 0.
type registerCall struct {
	kind  int
	value int
}

const (
	registerGet = iota
	registerSet
	registerMethod
	registerUpdate
	registerKinds
)

var registerModel = porcupine.Model{
	Init: func() any { return 0 },
	// The output is nil if the outcome is unknown.
	Step: func(state, input, output any) (bool, any) {
		next, call := state.(int), input.(registerCall)
		switch call.kind {
		case registerSet:
			next = call.value
		case registerMethod, registerUpdate:
			next++
		}
		return output == nil || output == next, next
	},
}

func (a *apiTables) callRegister(ctx context.Context, key string, call registerCall) (int, error) {
	switch call.kind {
	case registerSet:
		return call.value, a.numbers.Set(ctx, key, call.value)
	case registerMethod:
		return a.add(ctx, key, 1)
	case registerUpdate:
		return a.numbers.Update(ctx, key, incrementNumber)
	}
	value, err := a.numbers.Get(ctx, key)
	if errors.Is(err, ErrNotFound) {
		return 0, nil
	}
	return value, err
}

func TestTable_IsLinearizableUnderMixedFaults(t *testing.T) {
	t.Parallel()
	leasetest.Each(t, testTableIsLinearizableUnderMixedFaults)
}

func testTableIsLinearizableUnderMixedFaults(t *testing.T, minLease time.Duration) {
	withLease := func(o *clusterkit.Options) { o.Failover.MinLease = minLease }
	runAPI(t, apiConfig{adjust: withLease}, func(l *apiLab) {
		var mu sync.Mutex
		var histories [8][]porcupine.Operation
		var clock atomic.Int64
		dialed := l.dial()
		ctx, stop := context.WithCancel(l.ctx)
		var callers sync.WaitGroup
		defer callers.Wait()
		defer stop()
		for caller := range 8 {
			callers.Go(func() {
				for ctx.Err() == nil {
					a := dialed
					if node := l.Running()[caller%4]; node != nil {
						a = node.App
					}
					key := rand.N(len(histories))
					call := registerCall{kind: rand.N(registerKinds), value: int(clock.Add(1)) << 16}
					operation := porcupine.Operation{Input: call, Call: clock.Add(1), Return: 1 << 62}
					callCtx, cancel := context.WithTimeout(ctx, 2*time.Second)
					result, err := a.callRegister(callCtx, fmt.Sprint(key), call)
					cancel()
					if err == nil {
						operation.Output = result
						operation.Return = clock.Add(1)
					}
					if err == nil || errors.Is(err, ErrUnknown) {
						mu.Lock()
						histories[key] = append(histories[key], operation)
						mu.Unlock()
					} else {
						wantError(l.T, err, ErrUnavailable)
					}
					time.Sleep(rand.N(60 * time.Millisecond))
				}
			})
		}
		faults := []func(node int){
			func(node int) { l.Crash(node); time.Sleep(time.Second); l.Start(node) },
			func(node int) { l.Stop(node); l.Start(node) },
			l.isolate,
			l.cutClient,
			func(node int) { l.Net.Cut(nodeIP(node), nodeIP(node%3+1)) },
			func(node int) { l.Net.Reject(nodeIP(node)) },
			func(node int) { l.disks[node].stuck.Store(true) },
			// The cluster may refuse the split.
			func(node int) { _ = l.kit(node).Admin().SplitPartitions(l.timeout(time.Second), 12) },
		}
		for _, fault := range rand.Perm(len(faults)) {
			node := 1 + rand.N(3)
			l.T.Logf("fault %d on node %d", fault, node)
			faults[fault](node)
			time.Sleep(1500 * time.Millisecond)
			l.Net.Heal()
			l.disks[node].stuck.Store(false)
			time.Sleep(500 * time.Millisecond)
		}
		stop()
		callers.Wait()
		l.Healthy()
		for key, history := range histories {
			final, err := dialed.callRegister(l.ctx, fmt.Sprint(key), registerCall{})
			must(l.T, err)
			last := porcupine.Operation{Input: registerCall{}, Output: final, Call: clock.Add(1), Return: clock.Add(1)}
			if len(history) < 20 || !porcupine.CheckOperations(registerModel, append(history, last)) {
				l.T.Errorf("the history of key %d is too short or not linearizable: %v", key, history)
			}
		}
	})
}
