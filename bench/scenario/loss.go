package scenario

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/lab/check"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

var lossCommand = command.Command{
	Name:    "loss",
	Summary: "check that the async example reports every acknowledged write that it loses",
	Setup: func(flags command.Flags) command.Run {
		n := newNemesis(flags, "kill,pause,partition,drop-outbound,join,drain,mixed,none")
		rounds := flags.Int("rounds", 16, "number of rounds")
		return func(ctx context.Context, env *command.Env) error {
			if err := n.prepare(ctx, env, system.Async.Programs...); err != nil {
				return err
			}
			return env.With(ctx, system.Async, n.spec, func(ctx context.Context, t *command.Trial) error {
				return runLoss(ctx, t, n, *rounds)
			})
		}
	},
}

func runLoss(ctx context.Context, t *command.Trial, n *nemesis, rounds int) error {
	if err := t.Settle(ctx); err != nil {
		return err
	}
	var written check.Acknowledged
	for round := range rounds {
		name := fmt.Sprintf("round %d, fault %s", round, n.faultName(round))
		before := written.Len()
		if err := writeLossRound(ctx, t, n, round, &written); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if count := written.Len() - before; count < minOperations {
			return fmt.Errorf("%s: only %d writes were acknowledged, want at least %d", name, count, minOperations)
		}
		l, err := measureLoss(ctx, t, &written)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		t.Logf("%s: %d writes acknowledged so far; %v", name, written.Len(), l)
		if err := l.err(); err != nil {
			t.Check(name, err)
			return nil
		}
	}
	t.Check("every loss was reported", nil)
	return nil
}

// writeLossRound has half of the clients write batches of 50 keys, and the others single keys.
func writeLossRound(ctx context.Context, t *command.Trial, n *nemesis, round int, written *check.Acknowledged) error {
	writers := make([]workload.Func, n.clients)
	for i := range writers {
		linger, batchSize := time.Millisecond, 50
		if i%2 == 1 {
			linger, batchSize = 0, 1
		}
		client, err := system.DialAsync(t.Cluster, linger)
		if err != nil {
			return err
		}
		defer func() { _ = client.Close() }() // a write that fails here was never acknowledged
		writers[i] = func(_ context.Context, op *workload.Op) (err error) {
			keys := make([]string, batchSize)
			for k := range keys {
				keys[k] = op.Key + "-" + strconv.Itoa(k)
				err = errors.Join(err, client.Set(keys[k], "value of "+keys[k]))
			}
			if err := errors.Join(err, client.Flush()); err != nil {
				return err
			}
			for _, key := range keys {
				written.Add(key, "value of "+key)
			}
			return nil
		}
	}
	load := workload.Config{Keys: workload.Unique(strconv.Itoa(round) + "-"), Pause: 5 * time.Millisecond}
	write := func(ctx context.Context, op *workload.Op) error { return writers[op.Worker](ctx, op) }
	return n.round(ctx, t, round, load, write)
}

// loss compares the missing writes with the failovers that the nodes have logged.
type loss struct {
	failovers int
	// missing and allowed count writes by partition.
	missing, allowed map[string]int
}

// measureLoss reads all acknowledged writes. It takes the failovers from the logs, because a
// killed node forgets the events that it serves over HTTP.
func measureLoss(ctx context.Context, t *command.Trial, written *check.Acknowledged) (*loss, error) {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	client, err := t.NewClient(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	keys, err := written.Missing(ctx, client)
	if err != nil {
		return nil, err
	}
	l := &loss{missing: make(map[string]int), allowed: make(map[string]int)}
	for _, key := range keys {
		partition, err := t.Cluster.Locate(ctx, key)
		if err != nil {
			return nil, err
		}
		l.missing[partition.ID]++
	}
	for _, n := range t.Nodes() {
		err = errors.Join(err, l.readLog(n.Output()))
	}
	return l, err
}

var lossEvent = regexp.MustCompile(`msg="writes may be lost" event=failover (?:partition=(\S+))?`)

// maxLostWrites is the number of writes that one failover may lose. A PrimaryOnly table may lose
// about 1 MiB per partition, and every write of the harness has at least 16 bytes.
const maxLostWrites = 1 << 20 / 16

func (l *loss) readLog(log string) error {
	for _, event := range lossEvent.FindAllStringSubmatch(log, -1) {
		if event[1] == "" {
			return fmt.Errorf("a failover event lacks its partition: %s", strings.TrimSpace(event[0]))
		}
		l.failovers++
		l.allowed[event[1]] += maxLostWrites
	}
	return nil
}

// err returns an error if a partition has lost more writes than its failovers allow.
func (l *loss) err() error {
	for partition, count := range l.missing {
		if count > l.allowed[partition] {
			return fmt.Errorf("%s lost %d acknowledged writes, and its reported failovers allow %d",
				partition, count, l.allowed[partition])
		}
	}
	return nil
}

func (l *loss) String() string {
	total := func(byPartition map[string]int) (sum int) {
		for _, count := range byPartition {
			sum += count
		}
		return sum
	}
	text := fmt.Sprintf("%d missing", total(l.missing))
	if l.failovers > 0 {
		text += fmt.Sprintf("; the %d reported failovers allow up to %d", l.failovers, total(l.allowed))
	}
	return text
}
