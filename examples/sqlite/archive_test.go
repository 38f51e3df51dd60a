package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	tellers          = 4
	tenantsPerTeller = 8
	openingBalance   = 1_000_000_000
)

// books is the clients' record. Each tenant belongs to one teller, which therefore knows its balance.
type books struct {
	nodes    []*cluster.Node
	accounts [tellers * tenantsPerTeller]struct{ entries, balance int64 }
	record   check.Moments
}

func tenantName(tenant int) string { return fmt.Sprint("tenant-", tenant) }

func describeAccount(entries, balance int64) string { return fmt.Sprint(balance, " in ", entries) }

// book adds an entry. It tries one node after another until one has it, because the entry's ID makes that safe.
func (b *books) book(ctx context.Context, tenant int, amount int64) error {
	account := &b.accounts[tenant]
	account.entries++
	account.balance += amount
	path := fmt.Sprintf("/%s/entries/%d?amount=%d", tenantName(tenant), account.entries, amount)
	attempt, state := int(account.entries), describeAccount(account.entries, account.balance)
	return b.record.Write([]string{tenantName(tenant)}, state, func() error {
		return cluster.Poll(ctx, "PUT "+path, func() error {
			attempt++
			err := b.nodes[attempt%len(b.nodes)].Do(ctx, http.MethodPut, cluster.KV, path, nil, nil)
			if err != nil && strings.Contains(err.Error(), string(ledger.DuplicateEntry)) {
				return nil
			}
			return err
		})
	})
}

// transfer moves money between two tenants of a teller. They may be in different partitions, so it takes two entries.
func (b *books) transfer(ctx context.Context, op *workload.Op) error {
	tenants, amount := op.Rand.Perm(tenantsPerTeller), 1+op.Rand.Int64N(1000)
	first := op.Worker * tenantsPerTeller
	return errors.Join(b.book(ctx, first+tenants[0], -amount), b.book(ctx, first+tenants[1], amount))
}

// readAccounts returns the accounts of all tenants, in the form of the record.
func readAccounts(t *testing.T, node *cluster.Node) map[string]string {
	accounts := make(map[string]string)
	for tenant := range tellers * tenantsPerTeller {
		var account ledger.Account
		must(t, node.Do(t.Context(), http.MethodGet, cluster.KV, "/"+tenantName(tenant), nil, &account))
		var sum int64
		for _, entry := range account.Entries {
			sum += entry.Amount
		}
		if sum != account.Balance {
			t.Errorf("%s has the balance %d, but its entries add up to %d", tenantName(tenant), account.Balance, sum)
		}
		accounts[tenantName(tenant)] = describeAccount(int64(len(account.Entries)), account.Balance)
	}
	return accounts
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startProcesses(ctx context.Context, t *testing.T, nodes int) *cluster.Cluster {
	program, err := cluster.Build(ctx, "examples/sqlite")
	must(t, err)
	c, err := cluster.Start(ctx, program, cluster.Spec{
		Dir: t.TempDir(), Nodes: nodes, Replicas: nodes, Partitions: 4,
		Env: map[string]string{"AUTH_TOKEN": rand.Text() + rand.Text()},
		Prepare: func(n *cluster.Node) error {
			n.Setenv("APP_ADDR", n.Addr(cluster.KV))
			return nil
		},
	})
	must(t, err)
	t.Cleanup(c.Close)
	must(t, c.WaitVoters(ctx, nodes))
	return c
}

func TestArchive_RestoresTheBalancesOfAnyMoment(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs real processes, and its promise depends on the wall clock")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	source := startProcesses(ctx, t, 3)
	b := &books{nodes: source.Nodes()}
	for tenant := range b.accounts {
		must(t, b.book(ctx, tenant, openingBalance))
	}
	config := workload.Config{Workers: tellers, Pause: 10 * time.Millisecond, Timeout: time.Minute}
	load := workload.Start(ctx, config, b.transfer) // The snapshots of the full backup already meet transfers.
	defer load.Stop()
	archiver, err := b.nodes[0].StartArchiver(ctx, t.TempDir())
	must(t, err)
	defer func() { must(t, archiver.Kill()) }()

	// Each phase lasts longer than a restore may lose. The test restores its start and its middle.
	var moments []time.Time
	for _, phase := range []func() error{b.nodes[0].Kill, b.nodes[0].Start, archiver.Kill, archiver.Start} {
		must(t, phase())
		for range 2 {
			moments = append(moments, time.Now())
			must(t, cluster.Sleep(ctx, check.MaxLoss))
		}
	}
	result := load.Stop()
	must(t, result.Err())
	// This restore may lose nothing, so each balance must equal the last one.
	moments = append(moments, time.Now().Add(check.MaxLoss))
	timeline, err := archiver.WaitRestorable(ctx, moments[len(moments)-1])
	must(t, errors.Join(err, timeline.CheckNoGap(), archiver.Stop()))
	source.Close()

	target := startProcesses(ctx, t, 1).Nodes()[0]
	for i, at := range moments {
		must(t, target.RunCLI(ctx, nil, archiver.RestoreArgs(at)...))
		wrong, loss := b.record.Check(at, readAccounts(t, target))
		if len(wrong) > 0 {
			t.Errorf("moment %d: %v", i, errors.Join(wrong...))
		}
		t.Logf("moment %d of %d transfers: the oldest lost entry is from %v before", i, result.Count(), loss)
	}
}
