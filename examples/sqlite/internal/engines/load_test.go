package engines

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	clients          = 12
	tenantsPerClient = 6
	// With few IDs, many deletes find their entry, and many IDs return after a delete.
	idsPerTenant = 40
	// timeout limits every wait. A failover takes less than a few seconds, even on a busy machine.
	timeout = 2 * time.Minute
)

// Amounts holds the amounts of a tenant's entries by ID.
type Amounts map[string]int64

// Balance returns the sum of the amounts.
func (a Amounts) Balance() (sum int64) {
	for _, amount := range a {
		sum += amount
	}
	return sum
}

// apply is a second implementation of the ledger's rules, for amounts that cannot overflow.
func (a Amounts) apply(change ledger.Change) ledger.Result {
	stored, exists := a[change.ID]
	outcome := ledger.Accepted
	switch {
	case change.Delete && !exists:
		outcome = ledger.UnknownEntry
	case !change.Delete && exists:
		outcome = ledger.DuplicateEntry
	case change.Delete && stored > a.Balance(), !change.Delete && -change.Amount > a.Balance():
		outcome = ledger.Overdraft
	case change.Delete:
		delete(a, change.ID)
	default:
		a[change.ID] = change.Amount
	}
	return ledger.Result{Outcome: outcome, Balance: a.Balance()}
}

// SendFunc proposes a change once, through any node. It is called concurrently.
type SendFunc func(ctx context.Context, tenant, idempotencyKey string, change ledger.Change) (ledger.Result, error)

// Load is a group of running clients.
type Load struct {
	send          SendFunc
	clients       sync.WaitGroup
	stopping      atomic.Bool
	failure       atomic.Pointer[error] // the first error of any client
	acknowledged  atomic.Int64
	withoutResult atomic.Int64
	tenants       map[string]Amounts // Until Stop, only a tenant's client may use its Amounts.
}

// startLoad starts the clients. Call Stop to end them.
func startLoad(send SendFunc) *Load {
	l := &Load{send: send, tenants: make(map[string]Amounts)}
	for i := range clients * tenantsPerClient {
		l.tenants[tenantName(i)] = Amounts{}
	}
	for client := range clients {
		l.clients.Go(func() {
			if err := l.runClient(client); err != nil {
				l.failure.CompareAndSwap(nil, &err)
			}
		})
	}
	return l
}

// Acknowledged returns the number of changes that the ledger has accepted or rejected.
func (l *Load) Acknowledged() int64 { return l.acknowledged.Load() }

// WithoutResult returns how many of the acknowledged changes have ended with replica.ErrAlreadyApplied.
func (l *Load) WithoutResult() int64 { return l.withoutResult.Load() }

// Await waits until count more changes have been acknowledged. It fails if a client has received a wrong result.
func (l *Load) Await(count int) error {
	target := l.Acknowledged() + int64(count)
	err := Retry(func() error {
		if missing := target - l.Acknowledged(); missing > 0 && l.err() == nil {
			return fmt.Errorf("%d of %d changes are not acknowledged", missing, count)
		}
		return nil
	})
	return errors.Join(err, l.err())
}

// Stop lets each client finish its change, and returns the entries that each tenant must have. It may be called again.
func (l *Load) Stop() (map[string]Amounts, error) {
	l.stopping.Store(true)
	l.clients.Wait()
	return l.tenants, l.err()
}

// Retry calls attempt until it returns nil. After two minutes it returns the last error.
func Retry(attempt func() error) error {
	deadline := time.Now().Add(timeout)
	for {
		err := attempt()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (l *Load) err() error {
	if err := l.failure.Load(); err != nil {
		return *err
	}
	return nil
}

func tenantName(i int) string { return fmt.Sprint("tenant-", i) }

func (l *Load) runClient(client int) error {
	random := rand.New(rand.NewPCG(uint64(client), 0)) //#nosec G115 G404 -- a repeatable load needs no secrecy
	for number := 0; !l.stopping.Load(); number++ {
		tenant := tenantName(client*tenantsPerClient + random.IntN(tenantsPerClient))
		change := ledger.Change{ID: fmt.Sprint("entry-", random.IntN(idsPerTenant)), Delete: random.IntN(3) == 0}
		if !change.Delete {
			change.Amount = random.Int64N(200) - 100
		}
		if err := l.sendAndCheck(tenant, fmt.Sprint("change-", number), change); err != nil {
			return fmt.Errorf("%s: %+v: %w", tenant, change, err)
		}
		l.acknowledged.Add(1)
	}
	return nil
}

// sendAndCheck repeats a change until it has taken effect, and checks its result.
func (l *Load) sendAndCheck(tenant, idempotencyKey string, change ledger.Change) error {
	want := l.tenants[tenant].apply(change)
	var got ledger.Result
	var err error
	_ = Retry(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if got, err = l.send(ctx, tenant, idempotencyKey, change); errors.Is(err, replica.ErrAlreadyApplied) {
			return nil
		}
		return err
	})
	switch {
	case errors.Is(err, replica.ErrAlreadyApplied):
		// All replicas were killed after they had applied the command, and before its result was stored.
		l.withoutResult.Add(1)
	case err != nil:
		return err
	case got != want:
		return fmt.Errorf("got %+v, want %+v", got, want)
	}
	return nil
}
