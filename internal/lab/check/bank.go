package check

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	bankAccounts = 4
	// The padding of a bank exceeds the 1 MiB of a page.
	paddingKeys       = 20
	paddingValueBytes = 64 << 10
)

// Bank checks transactions. Clients transfer money between accounts whose balances add up to zero.
// Each transfer also increments its client's counter, which reveals a lost or repeated transaction.
// A Bank is safe for concurrent use, if each client makes one call at a time.
type Bank struct {
	tag       string
	clients   []bankClient
	committed atomic.Int64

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
		b.committed.Add(1)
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

// Committed returns the number of transfers that have succeeded.
func (b *Bank) Committed() int { return int(b.committed.Load()) }

// Padding returns keys that sort between the accounts, with their values. Once they are stored, a backup cannot read
// all accounts in one page, which would hide that its pages come from different moments.
func (b *Bank) Padding() map[string]string {
	values := make(map[string]string)
	for i := range paddingKeys {
		values[fmt.Sprintf("%s/padding-%d", b.account(bankAccounts/2-1), i)] = strings.Repeat("x", paddingValueBytes)
	}
	return values
}

// AuditRestored returns the violations in an idle store that was restored from a backup. The balances of every bank in
// the store must add up to zero. This bank must have its Padding, and the transfers that Committed reported before
// the backup.
func (b *Bank) AuditRestored(ctx context.Context, store cluster.Scanner, committed int) error {
	totals := make(map[string]int)
	missing := b.Padding()
	transfers := 0
	err := store.Scan(ctx, "{", func(key, value string) {
		tag, name, _ := strings.Cut(key[1:], "}/")
		switch {
		case missing[key] == value:
			delete(missing, key)
		case strings.HasPrefix(name, "account-"):
			totals[tag] += number(value)
		case strings.HasPrefix(name, "counter-") && tag == b.tag:
			transfers += number(value)
		}
	})
	if err != nil {
		return err
	}
	var errs []error
	for tag, total := range totals {
		if total != 0 {
			errs = append(errs, fmt.Errorf("the restored balances of bank %s add up to %d, want 0", tag, total))
		}
	}
	if transfers < committed {
		errs = append(errs, fmt.Errorf("bank %s has %d of the %d earlier transfers", b.tag, transfers, committed))
	}
	if len(missing) > 0 {
		errs = append(errs, fmt.Errorf("bank %s lacks %d keys of its padding", b.tag, len(missing)))
	}
	return firstErrors(errs)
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
