package check

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"

	"github.com/skshohagmiah/clusterkit/lab/cluster"
)

const bankAccounts = 4

// Bank checks transactions. Clients transfer money between accounts whose balances add up to zero.
// Each transfer also increments its client's counter, which reveals a lost or repeated transaction.
// A Bank is safe for concurrent use, if each client makes one call at a time.
type Bank struct {
	tag     string
	clients []bankClient

	mu         sync.Mutex
	violations []error
}

// bankClient counts the transfers of one client that have committed, and those that may have.
type bankClient struct{ committed, unknown int }

// NewBank returns a bank whose keys have the given hash tag. They must not exist yet.
func NewBank(tag string, clients int) *Bank {
	return &Bank{tag: tag, clients: make([]bankClient, clients)}
}

func (b *Bank) account(index int) string { return fmt.Sprintf("{%s}/account-%d", b.tag, index) }

func (b *Bank) counter(client int) string { return fmt.Sprintf("{%s}/counter-%d", b.tag, client) }

// Transfer moves a random amount between two accounts. It returns the error of the transaction.
func (b *Bank) Transfer(ctx context.Context, store cluster.Transactor, client int, rng *rand.Rand) error {
	accounts := rng.Perm(bankAccounts)
	amount := 1 + rng.IntN(1000)
	keys := []string{b.account(accounts[0]), b.account(accounts[1]), b.counter(client)}
	err := store.Transact(ctx, b.tag, keys, func(values []string) {
		for i, change := range []int{-amount, amount, 1} {
			values[i] = strconv.Itoa(number(values[i]) + change)
		}
	})
	if err == nil {
		b.clients[client].committed++
	} else if !errors.Is(err, cluster.ErrNotApplied) {
		b.clients[client].unknown++
	}
	return err
}

// Audit reads all accounts and the client's counter in one transaction, and records violations.
// It returns the error of the transaction.
func (b *Bank) Audit(ctx context.Context, store cluster.Transactor, client int) error {
	keys := []string{b.counter(client)}
	for i := range bankAccounts {
		keys = append(keys, b.account(i))
	}
	var transfers, total int
	err := store.Transact(ctx, b.tag, keys, func(values []string) {
		transfers = number(values[0])
		total = 0
		for _, balance := range values[1:] {
			total += number(balance)
		}
	})
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if total != 0 {
		b.violations = append(b.violations, fmt.Errorf("the balances of bank %s add up to %d, want 0", b.tag, total))
	}
	if c := b.clients[client]; transfers < c.committed || transfers > c.committed+c.unknown {
		b.violations = append(b.violations, fmt.Errorf("%s is %d after %d committed and %d unknown transfers",
			keys[0], transfers, c.committed, c.unknown))
	}
	return nil
}

// Err returns the first violations that Audit has found, or nil.
func (b *Bank) Err() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return firstErrors(b.violations)
}

func firstErrors(errs []error) error { return errors.Join(errs[:min(len(errs), 5)]...) }

// number returns the integer at the start of a value, or 0 if there is none.
func number(value string) (n int) {
	_, _ = fmt.Sscanf(value, "%d", &n) // an absent key counts as 0
	return n
}
