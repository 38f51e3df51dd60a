package replica

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/util/resources"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// The builds of a wallet.
type (
	oldWallet struct {
		Owner   string
		Balance int
	}
	newWallet struct {
		Owner   string
		Balance int
		Freezes int
	}
	renamedWallet struct {
		Owner string
		Cents int
	}
	bothWallet struct {
		Owner          string
		Balance, Cents int
	}
)

// rolloutLab is a cluster whose nodes start with oldWallet.
type rolloutLab struct {
	*lab[*Table[oldWallet]]
	// next, if set, declares the table of the next node that starts.
	next func(*clusterkit.ClusterKit)
}

func runRollout(t *testing.T, test func(l *rolloutLab)) {
	l := &rolloutLab{}
	declare := func(node *clusterkit.ClusterKit) *Table[oldWallet] {
		if l.next == nil {
			return New[oldWallet](node, "wallets", Options{})
		}
		l.next(node)
		return nil
	}
	runLab(t, 3, false, declare, func(running *lab[*Table[oldWallet]]) {
		l.lab = running
		test(l)
	})
}

// deployWallet restarts a node with the type V.
func deployWallet[V any](l *rolloutLab, node int) (table *Table[V], err error) {
	if l.Running()[node] != nil {
		l.Stop(node)
	}
	l.next = func(node *clusterkit.ClusterKit) { table = New[V](node, "wallets", Options{}) }
	if err = l.Try(node); err == nil {
		l.Healthy()
	}
	return table, err
}

func dialWallet[V any](l *rolloutLab) *Table[V] {
	table, err := Dial[V](l.NewClient(), "wallets", Options{})
	must(l.T, err)
	return table
}

func wantWallet(t *testing.T, table *Table[newWallet], key string, want newWallet) {
	t.Helper()
	if got, err := table.Get(t.Context(), key); err != nil || got != want {
		t.Errorf("%s: got %+v, %v; want %+v", key, got, err, want)
	}
}

// walletWrites has each way to store a balance of 2. The transaction is that of the table's node or client.
func walletWrites(
	ctx context.Context, table *Table[oldWallet], transact func(f func(*Txn) error) error,
) map[string]func(key string, revision uint64) error {
	value := oldWallet{Balance: 2}
	return map[string]func(string, uint64) error{
		"Set":        func(key string, _ uint64) error { return table.Set(ctx, key, value) },
		"IfExists":   func(key string, _ uint64) error { return table.Set(ctx, key, value, IfExists()) },
		"IfRevision": func(key string, r uint64) error { return table.Set(ctx, key, value, IfRevision(r)) },
		"SetMany": func(key string, _ uint64) error {
			return table.SetMany(ctx, map[string]oldWallet{key: value, key + "/absent": value})
		},
		"Transact": func(key string, _ uint64) error {
			return transact(func(txn *Txn) error {
				_ = table.In(txn).Set(key, oldWallet{})
				return table.In(txn).Set(key, value)
			})
		},
		"PUT": func(key string, _ uint64) error {
			request := httptest.NewRequestWithContext(ctx, http.MethodPut, "/", strings.NewReader(`{"Balance":2}`))
			request.URL.Path += key
			response := httptest.NewRecorder()
			if table.handler.ServeHTTP(response, request); response.Code != http.StatusNoContent {
				return fmt.Errorf("got the status %d: %s", response.Code, response.Body)
			}
			return nil
		},
	}
}

func TestRollout_AWriteKeepsTheFieldsThatAMemberDeclares(t *testing.T) {
	runRollout(t, func(l *rolloutLab) {
		t, ctx, node := l.T, l.T.Context(), l.Running()[1]
		writes := walletWrites(ctx, node.App, func(f func(*Txn) error) error { return Transact(ctx, node.Kit, "a", f) })
		// Each client has decided before the rollout that it need not read, so only the primary can stop it.
		for name := range walletWrites(ctx, nil, nil) {
			c := l.NewClient()
			table, err := Dial[oldWallet](c, "wallets", Options{})
			must(t, err)
			must(t, table.Set(ctx, "early", oldWallet{}))
			transact := func(f func(*Txn) error) error { return Transact(ctx, c, "a", f) }
			writes["a client's "+name] = walletWrites(ctx, table, transact)[name]
		}
		_, err := deployWallet[newWallet](l, 3)
		must(t, err)
		newer := dialWallet[newWallet](l)
		check := func(name string, freezes int) {
			t.Helper()
			var revision uint64
			must(t, newer.Set(ctx, "{a}"+name, newWallet{Balance: 1, Freezes: 1}, ReturnRevision(&revision)))
			must(t, writes[name]("{a}"+name, revision))
			wantWallet(t, newer, "{a}"+name, newWallet{Balance: 2, Freezes: freezes})
		}
		for name := range writes {
			check(name, 1)
		}
		l.Stop(3) // A member that is down counts.
		for name := range writes {
			check(name, 1)
		}
		_, err = deployWallet[oldWallet](l, 3)
		must(t, err)
		for name := range writes {
			if !strings.HasSuffix(name, "PUT") { // It is an update, which keeps every field.
				check(name, 0)
			}
		}
	})
}

func TestRollout_AMergingSetKeepsItsContract(t *testing.T) {
	runRollout(t, func(l *rolloutLab) {
		t, ctx, old := l.T, l.T.Context(), l.Running()[1].App
		var first, repeated uint64
		must(t, old.Set(ctx, "before", oldWallet{Balance: 1}, WithIdempotencyKey("k"), ReturnRevision(&first)))
		newer, err := deployWallet[newWallet](l, 3)
		must(t, err)
		frozen := newWallet{Freezes: 1}

		must(t, newer.Set(ctx, "before", frozen))
		must(t, old.Set(ctx, "before", oldWallet{Balance: 1}, WithIdempotencyKey("k"), ReturnRevision(&repeated)))
		wantWallet(t, newer, "before", frozen)
		if repeated != first {
			t.Errorf("the repetition has the revision %d, want %d", repeated, first)
		}
		wantError(t, old.Set(ctx, "before", oldWallet{Balance: 9}, WithIdempotencyKey("k")), ErrKeyReused)
		wantError(t, old.Set(ctx, "before", oldWallet{}, IfRevision(first)), ErrConditionFailed)
		wantError(t, old.Set(ctx, "before", oldWallet{}, IfAbsent()), ErrConditionFailed)
		wantError(t, old.Set(ctx, "absent", oldWallet{}, IfExists()), ErrConditionFailed)

		for range 2 {
			must(t, old.Set(ctx, "during", oldWallet{Balance: 1}, WithIdempotencyKey("k")))
			must(t, newer.Set(ctx, "during", frozen))
		}

		must(t, newer.Set(ctx, "deleted", frozen), newer.Delete(ctx, "deleted"))
		must(t, newer.Set(ctx, "expired", frozen, WithTTL(time.Second)))
		must(t, newer.Set(ctx, "lasting", frozen, WithTTL(time.Second)), old.Set(ctx, "lasting", oldWallet{}))
		l.Await(time.Minute, "the key expires", func() bool { return errorOfCall(newer.Get(ctx, "expired")) != nil })
		wantWallet(t, newer, "lasting", frozen)
		for _, key := range []string{"deleted", "expired"} {
			must(t, old.Set(ctx, key, oldWallet{}))
			wantWallet(t, newer, key, newWallet{})
		}
	})
}

func TestRollout_AMergeLosesNoConcurrentUpdate(t *testing.T) {
	runRollout(t, func(l *rolloutLab) {
		t, ctx, node := l.T, l.T.Context(), l.Running()[1]
		newer, err := deployWallet[newWallet](l, 3)
		must(t, err)
		const key, rounds = "{a}busy", 20
		must(t, newer.Set(ctx, key, newWallet{}))
		writes := walletWrites(ctx, node.App, func(f func(*Txn) error) error { return Transact(ctx, node.Kit, "a", f) })
		writes["IfRevision"] = func(string, uint64) error {
			return errorOfCall(newer.Update(ctx, key, func(w *newWallet, _ *KeyState) error {
				w.Freezes++
				return nil
			}))
		}
		var writers sync.WaitGroup
		for name, write := range writes {
			writers.Go(func() {
				for range rounds {
					if err := write(key, 0); err != nil {
						t.Errorf("%s: %v", name, err)
					}
				}
			})
		}
		writers.Wait()
		wantWallet(t, newer, key, newWallet{Balance: 2, Freezes: rounds})
	})
}

// readCounter counts the requests that are not writes of a key.
type readCounter struct {
	router.Transport
	reads atomic.Int64
}

func (c *readCounter) Send(
	ctx context.Context, node string, request *protocol.Request, response *protocol.Response,
) error {
	if request.Op == protocol.OpGetForUpdate || (request.Op == protocol.OpGet && len(request.Keys) > 0) {
		c.reads.Add(1)
	}
	return c.Transport.Send(ctx, node, request, response)
}

// dialCountingReads must be the first use of the client's tables.
func dialCountingReads(t *testing.T, c *client.Client) (*Table[oldWallet], *readCounter) {
	t.Helper()
	config := router.ClientConfig(c)
	counter := &readCounter{Transport: config.Transport}
	config.Transport = counter
	resources.GetOrCreate(c, func() *rawtable.DB { return rawtable.NewRemoteDB(config) })
	table, err := Dial[oldWallet](c, "wallets", Options{})
	must(t, err)
	return table, counter
}

func TestRollout_AWriteReadsOnlyWhileItLasts(t *testing.T) {
	runRollout(t, func(l *rolloutLab) {
		t, ctx, c := l.T, l.T.Context(), l.NewClient()
		table, counter := dialCountingReads(t, c)
		writes := walletWrites(ctx, table, func(f func(*Txn) error) error { return Transact(ctx, c, "a", f) })
		expect := func(phase string, reads bool) {
			t.Helper()
			for _, name := range []string{"Set", "SetMany", "Transact"} {
				must(t, writes[name]("{a}", 0))
				if got := counter.reads.Swap(0); (got > 0) != reads {
					t.Errorf("%s the rollout, %s has %d reads", phase, name, got)
				}
			}
		}
		expect("before", false)
		must(t, errorOfCall(deployWallet[newWallet](l, 3)))
		expect("during", true)
		must(t, errorOfCall(deployWallet[oldWallet](l, 3)))
		expect("after", false)
	})
}

func TestRollout_ATransactionReadsItsWrittenKeysTogether(t *testing.T) {
	runRollout(t, func(l *rolloutLab) {
		t, ctx, c := l.T, l.T.Context(), l.NewClient()
		newer, err := deployWallet[newWallet](l, 3)
		must(t, err)
		for _, key := range []string{"{a}0", "{a}99", "{a}recreated"} {
			must(t, newer.Set(ctx, key, newWallet{Freezes: 1}))
		}
		table, counter := dialCountingReads(t, c)
		must(t, Transact(ctx, c, "a", func(txn *Txn) error {
			wallets := table.In(txn)
			for i := range 100 {
				must(t, wallets.Set(fmt.Sprint("{a}", i), oldWallet{Balance: 5}))
			}
			return errors.Join(wallets.Set("{a}99", oldWallet{Balance: 6}), wallets.Set("{a}recreated", oldWallet{}),
				wallets.Delete("{a}recreated"), wallets.Set("{a}recreated", oldWallet{Balance: 7}))
		}))
		if reads := counter.reads.Load(); reads != 1 {
			t.Errorf("got %d reads, want 1", reads)
		}
		wantWallet(t, newer, "{a}0", newWallet{Balance: 5, Freezes: 1})
		wantWallet(t, newer, "{a}1", newWallet{Balance: 5})
		wantWallet(t, newer, "{a}99", newWallet{Balance: 6, Freezes: 1})
		wantWallet(t, newer, "{a}recreated", newWallet{Balance: 7})
	})
}

// A pointer to false is stored like a bool that nobody has set, so only the catalog can tell them apart.
func TestRollout_AChangedListElementLosesNoPointerToZero(t *testing.T) {
	type oldItem struct{ Price int }
	type oldCart struct{ Items []oldItem }
	type item struct {
		Price     int
		IsTaxable *bool
	}
	type cart struct{ Items []item }
	for _, codec := range []Codec{CBOR, JSON} {
		options := Options{Codec: codec}
		declare := func(node *clusterkit.ClusterKit) *Table[cart] { return New[cart](node, "carts", options) }
		runLab(t, 1, true, declare, func(l *lab[*Table[cart]]) {
			t, ctx, newer := l.T, l.T.Context(), l.Running()[1].App
			older, err := Dial[oldCart](l.NewClient(), "carts", options)
			must(t, err)
			must(t, newer.Set(ctx, "set", cart{[]item{{1, new(false)}}}))
			must(t, newer.Set(ctx, "unset", cart{[]item{{1, nil}}}))
			changed := oldCart{[]oldItem{{2}}}
			wantError(t, older.Set(ctx, "set", changed), ErrTypeMismatch)
			must(t, older.Set(ctx, "unset", changed))
			if got, err := newer.Get(ctx, "set"); err != nil || got.Items[0].IsTaxable == nil {
				t.Errorf("%s: got %+v, %v; want the pointer", codec.Name(), got, err)
			}
		})
	}
}

func TestRestore_RefusesARenamedField(t *testing.T) {
	backup := &exportedTables{}
	runRollout(t, func(l *rolloutLab) {
		backup.t = l.T
		must(l.T, l.Running()[1].App.Set(l.T.Context(), "ann", oldWallet{Balance: 500}))
		backup.finish(l.Running()[1].App.service)
	})
	if err := restoreWallets[renamedWallet](t, backup); !errors.Is(err, ErrInvalid) ||
		!strings.Contains(err.Error(), `tag it cbor:"Balance"`) {
		t.Errorf("got %v, want ErrInvalid with the tag", err)
	}
	must(t, restoreWallets[bothWallet](t, backup))
}

// restoreWallets restores a backup into a new cluster whose wallets have the type V.
func restoreWallets[V any](t *testing.T, backup *exportedTables) (err error) {
	declare := func(node *clusterkit.ClusterKit) *Table[V] { return New[V](node, "wallets", Options{}) }
	runLab(t, 1, false, declare, func(l *lab[*Table[V]]) {
		err = importChunks(l.T, l.Running()[1].App.service, backup.requests(l.T, tablebackup.Options{})...)
	})
	return err
}

func TestRollout_RefusesARenamedField(t *testing.T) {
	runRollout(t, func(l *rolloutLab) {
		t, ctx := l.T, l.T.Context()
		must(t, l.Running()[1].App.Set(ctx, "ann", oldWallet{Balance: 500}))
		_, err := deployWallet[renamedWallet](l, 3)
		wantError(t, err, clusterkit.ErrRefused)
		wantErrorText(t, err, `tag it cbor:"Balance"`)
		wantError(t, errorOfCall(dialWallet[renamedWallet](l).Get(ctx, "ann")), ErrTypeMismatch)

		// A true replacement, and its rollback.
		must(t, errorOfCall(deployWallet[bothWallet](l, 3)))
		must(t, errorOfCall(deployWallet[renamedWallet](l, 3)))
		must(t, errorOfCall(deployWallet[oldWallet](l, 3)))
	})
}
