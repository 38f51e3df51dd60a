package scenario

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// multiKeyClient is a client with transactions, scans and prefix watches.
type multiKeyClient interface {
	cluster.Client
	cluster.Transactor
	cluster.Scanner
	cluster.PrefixWatcher
}

// multiKeyLoad runs bank transfers, scans and a prefix watch alongside a history of single keys.
type multiKeyLoad struct {
	clients   []multiKeyClient
	bank      *check.Bank
	sequences *check.Sequences
	load      *workload.Load
	// backups is nil unless the system is ClusterKit.
	backups *backupLoad

	stopWatch context.CancelFunc
	watch     sync.WaitGroup
	watchErr  error
}

// startMultiKeyLoad starts one worker per client. The caller must call stop.
func startMultiKeyLoad(ctx context.Context, clients []multiKeyClient, round int, seed uint64) *multiKeyLoad {
	const padding = 2000
	prefix := fmt.Sprintf("h%d-sequence/", round)
	m := &multiKeyLoad{
		clients:   clients,
		bank:      check.NewBank(fmt.Sprint("bank-", round), len(clients)),
		sequences: check.NewSequences(prefix, len(clients), padding),
	}
	var watching context.Context
	watching, m.stopWatch = context.WithCancel(ctx)
	m.watch.Go(func() {
		err := clients[0].WatchPrefix(watching, prefix, m.sequences.HandleEvent)
		if watching.Err() == nil {
			m.watchErr = fmt.Errorf("the watch has ended: %w", err)
		}
	})
	config := workload.Config{Workers: len(clients), Pause: 10 * time.Millisecond, Timeout: 5 * time.Second, Seed: seed}
	m.load = workload.Start(ctx, config, m.operate)
	return m
}

func (m *multiKeyLoad) operate(ctx context.Context, op *workload.Op) error {
	client := m.clients[op.Worker]
	switch choice := op.Rand.IntN(20); {
	case choice < 1:
		op.Label = "scans"
		return m.sequences.Scan(ctx, client)
	case choice < 4:
		op.Label = "audits"
		return m.bank.Audit(ctx, client, op.Worker)
	case choice < 10:
		op.Label = "transfers"
		return m.bank.Transfer(ctx, client, op.Worker, op.Rand)
	default:
		op.Label = "watched writes"
		return m.sequences.Write(ctx, client, op.Worker, op.Rand)
	}
}

func (m *multiKeyLoad) stop() {
	m.load.Stop()
	if m.backups != nil {
		m.backups.load.Stop()
	}
	m.stopWatch()
	m.watch.Wait()
}

// verify stops the load, reads the final state of the recovered cluster, and returns all violations.
func (m *multiKeyLoad) verify(ctx context.Context, t *command.Trial) error {
	var errs []error
	if m.backups != nil { // The transfers must still be running during the last backup.
		errs = append(errs, m.backups.finish(ctx, t))
	}
	succeeded := m.load.Stop().Succeeded()
	for _, label := range []string{"scans", "audits", "transfers", "watched writes"} {
		count := succeeded.Where(func(s workload.Sample) bool { return s.Label == label }).Count()
		t.AddCost(label+" per history", "ops", float64(count))
		if count == 0 {
			errs = append(errs, fmt.Errorf("%w: no %s", errFewOperations, label))
		}
	}
	if m.backups != nil {
		errs = append(errs, m.backups.verify(ctx, t))
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for i, client := range m.clients {
		errs = append(errs, cluster.Poll(ctx, "the last audit", func() error { return m.bank.Audit(ctx, client, i) }))
	}
	errs = append(errs, cluster.Poll(ctx, "the last scan", func() error { return m.sequences.Scan(ctx, m.clients[0]) }))
	resyncs, err := m.sequences.WaitWatched(ctx)
	t.AddCost("resyncs per history", "events", float64(resyncs))
	m.stop()
	return errors.Join(append(errs, err, m.watchErr, m.bank.Err(), m.sequences.Err())...)
}
