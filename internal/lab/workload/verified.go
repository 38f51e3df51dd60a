package workload

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// In the workloads of this file, each key belongs to one worker. Suppose that worker 3 has written key-67 five times.
// These writes did not overlap, so the key must have the fifth value. That can be checked after a load at full speed,
// which is too long for a check of its history.

// ownKeys chooses uniformly among the keys whose number modulo workers is the worker's. count must be at least workers.
func ownKeys(prefix string, count, workers int) Keys {
	return func(op *Op) string { return prefix + strconv.Itoa(op.Rand.IntN(count/workers)*workers+op.Worker) }
}

// overwrite gives a key a new value.
func overwrite(p Plan, client cluster.Client) (Func, error) {
	return func(ctx context.Context, op *Op) error {
		op.Write = true
		value := Value(op.Sequence, p.ValueSize)
		if err := client.Set(ctx, op.Key, value); err != nil {
			return err
		}
		p.Acknowledged.Add(op.Key, value)
		return nil
	}, nil
}

// deposit adds an entry to an account. The entry's ID has the size of a value. Each result must show that all earlier
// deposits count exactly once.
func deposit(p Plan, client cluster.Client) (Func, error) {
	depositor, ok := client.(cluster.Depositor)
	if !ok {
		return nil, errors.New("the client has no accounts: choose a ledger")
	}
	var mu sync.Mutex
	balances := make(map[string]int64)
	return func(ctx context.Context, op *Op) error {
		op.Write = true
		balance, err := depositor.Deposit(ctx, op.Key, Value(op.Sequence, p.ValueSize))
		if err != nil {
			return err
		}
		p.Acknowledged.Add(op.Key, strconv.FormatInt(balance, 10))
		mu.Lock()
		defer mu.Unlock()
		want := balances[op.Key] + 1
		balances[op.Key] = balance
		if balance != want {
			return fmt.Errorf("%s has the balance %d, want %d", op.Key, balance, want)
		}
		return nil
	}, nil
}
