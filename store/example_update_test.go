package store_test

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/skshohagmiah/clusterkit/store"
)

// account is the value of one key. Payments has the IDs of the deposits that Balance includes. A real program removes
// those that no client will repeat, such as yesterday's.
type account struct {
	Balance  int
	Payments []string
}

// decodeAccount returns the zero value for an absent key.
func decodeAccount(stored string) (a account, err error) {
	if stored != "" {
		err = json.Unmarshal([]byte(stored), &a)
	}
	return a, err
}

// bank keeps accounts in a store.
type bank struct {
	replicated *store.Store
	// read returns the account in this node's database, or the zero value if it has none.
	read func(ctx context.Context, partition int, key string) (account, error)
}

func (b *bank) Deposit(ctx context.Context, key, paymentID string, amount int) error {
	return b.replicated.Update(ctx, key, func(ctx context.Context, partition int) ([]byte, error) {
		account, err := b.read(ctx, partition, key)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(account.Payments, paymentID) {
			account.Balance += amount
			account.Payments = append(account.Payments, paymentID)
		}
		return json.Marshal(account) // Write it in any case: an earlier attempt may have reached only this node.
	})
}
