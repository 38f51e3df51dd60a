package replica

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

func tokenOf(role string) string { return "the-token-of-the-role-" + role }

// configureRoles defines roles for apiTables and webShop. The operator's token is that of "operator".
func configureRoles(o *clusterkit.Options) {
	o.Security.AuthToken = tokenOf("operator")
	o.Security.Roles = []clusterkit.ClientRole{
		{Name: "tenant", Grants: []clusterkit.Grant{
			{Table: "numbers", Prefix: "{a}/own/", Write: true}, {Table: "numbers", Prefix: "{a}/shared/"},
			{Table: "orders", Prefix: "{a}/own/", Write: true}, {Table: "orders", Prefix: "{a}/shared/"},
		}},
		{Name: "editor", Grants: []clusterkit.Grant{{Table: "*"}, {Table: "numbers", Prefix: "own/", Write: true}}},
		{Name: "reader", Grants: []clusterkit.Grant{{Table: "*"}}},
		{
			Name: "small", Grants: []clusterkit.Grant{{Table: "*", Write: true}},
			Limits: clusterkit.ClientLimits{Connections: 2, Watches: 2, Bytes: 16 << 20},
		},
	}
	for i := range o.Security.Roles {
		o.Security.Roles[i].Tokens = []string{tokenOf(o.Security.Roles[i].Name)}
	}
}

func (l *apiLab) dialAs(role string, options ...client.Option) *apiTables {
	return l.dial(append(options, client.WithAuthToken(tokenOf(role)), client.WithInsecureToken())...)
}

// contextOf returns the context of a request that a node has authenticated as the role.
func (l *apiLab) contextOf(node int, role string) (ctx context.Context) {
	request, err := http.NewRequestWithContext(l.ctx, http.MethodGet, "/", nil)
	must(l.T, err)
	request.Header.Set("Authorization", "Bearer "+tokenOf(role))
	capture := func(_ http.ResponseWriter, r *http.Request) { ctx = r.Context() }
	l.kit(node).Authenticate(http.HandlerFunc(capture)).ServeHTTP(nil, request)
	return ctx
}

func (a *apiTables) transact(ctx context.Context, f func(TxnTable[int]) error, options ...WriteOption) error {
	run := func(txn *rawtable.Txn) error { return f(a.numbers.In(&Txn{txn})) }
	return a.numbers.raw.DB().Transact(ctx, "a", run, collectWriteOptions(options))
}

// checkTenant calls every operation on a key that the role "tenant" may write, may read, and may not see.
func (l *apiLab) checkTenant(ctx context.Context, a *apiTables) {
	n := a.numbers
	reads := map[string]func(key string) error{
		"Get":         func(key string) error { return errorOfCall(n.Get(ctx, key)) },
		"GetStale":    func(key string) error { return errorOfCall(n.GetStale(ctx, key, time.Hour)) },
		"GetMany":     func(key string) error { return errorOfCall(n.GetMany(ctx, key)) },
		"Scan":        func(key string) error { return errorOfFirst(n.Scan(ctx, key)) },
		"Keys":        func(key string) error { return errorOfFirst(n.Keys(ctx, key)) },
		"Watch":       func(key string) error { return errorOfFirst(n.Watch(ctx, key)) },
		"WatchPrefix": func(key string) error { return errorOfFirst(n.WatchPrefix(ctx, key)) },
		"Transact Get": func(key string) error {
			return a.transact(ctx, func(t TxnTable[int]) error { return errorOfCall(t.Get(key)) })
		},
		"Transact Scan": func(key string) error {
			return a.transact(ctx, func(t TxnTable[int]) error { return errorOfFirst(t.Scan(key)) })
		},
	}
	writes := map[string]func(key string) error{
		"Set":          func(key string) error { return n.Set(ctx, key, 2, WithIdempotencyKey("set")) },
		"Delete":       func(key string) error { return n.Delete(ctx, key) },
		"SetMany":      func(key string) error { return n.SetMany(ctx, map[string]int{key: 2}) },
		"DeletePrefix": func(key string) error { return errorOfCall(n.DeletePrefix(ctx, key)) },
		"Update":       func(key string) error { return errorOfCall(n.Update(ctx, key, incrementNumber)) },
		"Method":       func(key string) error { return errorOfCall(a.add(ctx, key, 1, WithIdempotencyKey("add"))) },
		"Transact Set": func(key string) error {
			return a.transact(ctx, func(t TxnTable[int]) error { return t.Set(key, 2) })
		},
	}
	const own, shared, hidden = "{a}/own/1", "{a}/shared/1", "{a}/hidden/1"
	for kind, calls := range map[string]map[string]func(string) error{"read": reads, "write": writes} {
		for name, call := range calls {
			must(l.T, l.on(1).numbers.SetMany(l.ctx, map[string]int{own: 1, shared: 1, hidden: 1}))
			for key, allowed := range map[string]bool{own: true, shared: kind == "read", hidden: false} {
				err := call(key)
				denied := errors.Is(err, ErrDenied) && !errors.Is(err, ErrUnavailable)
				if (allowed && err != nil) || (!allowed && !denied) {
					l.T.Errorf("%s of %s: got %v, want allowed: %t", name, key, err, allowed)
				}
			}
			l.wantNumber(l.on(1), shared, 1)
			l.wantNumber(l.on(1), hidden, 1)
		}
	}
	err := errorOfFirst(n.Scan(ctx, ""))
	wantError(l.T, err, ErrDenied)
	err = errorOfFirst(n.WatchPrefix(ctx, "{a}/"))
	wantError(l.T, err, ErrDenied)
	_, err = n.Parked(ctx)
	wantError(l.T, err, ErrDenied)
	err = n.Delete(ctx, hidden, IfRevision(1))
	wantError(l.T, err, ErrDenied)
	_, err = a.texts.Get(ctx, own)
	wantError(l.T, err, ErrDenied)
	wantError(l.T, errorOfFirst(n.Keys(ctx, "{a}/shared/", After("{a}/"))), ErrInvalid)

	// The role neither finds nor suppresses the transactions of others, and its own take effect once.
	increment := func(t TxnTable[int]) error {
		number, err := t.Get(own)
		return errors.Join(err, t.Set(own, number+1))
	}
	must(l.T, n.Set(ctx, own, 0))
	for range 2 {
		must(l.T, a.transact(ctx, increment, WithIdempotencyKey("once")))
		must(l.T, l.on(1).transact(l.ctx, increment, WithIdempotencyKey("once")))
	}
	l.wantNumber(l.on(1), own, 2)
}

func TestRoles_CoverEveryOperation(t *testing.T) {
	t.Parallel()
	config := apiConfig{adjust: configureRoles}
	t.Run("dialed", func(t *testing.T) {
		runAPI(t, config, func(l *apiLab) {
			tenant := l.dialAs("tenant")
			l.checkTenant(l.ctx, tenant)
			for _, op := range []protocol.Op{protocol.OpExport, protocol.OpReadLog, protocol.OpReadLogs} {
				request := protocol.Request{Op: op, Logs: protocol.Logs{MaxBytes: 1}}
				_, err := tenant.numbers.raw.Send(l.ctx, "", &request)
				wantError(l.T, err, ErrDenied)
			}
			must(l.T, l.dialAs("operator").texts.Set(l.ctx, "any", "text"))
			err := l.dial().texts.Set(l.ctx, "any", "text")
			wantError(l.T, err, ErrDenied)
		})
	})
	t.Run("context", func(t *testing.T) {
		runAPI(t, config, func(l *apiLab) {
			ctx := l.contextOf(2, "tenant")
			l.checkTenant(ctx, l.on(2))
			_, err := l.on(2).numbers.CountLocal(ctx)
			wantError(l.T, err, ErrDenied)
			_, _, err = l.on(2).numbers.service.Export(ctx, "")
			wantError(l.T, err, ErrDenied)
			for cursor, reader := "", l.contextOf(2, "reader"); ; {
				var chunk []byte
				chunk, cursor, err = l.on(2).numbers.service.Export(reader, cursor)
				must(l.T, err)
				if strings.Contains(string(chunk), `"entries"`) {
					before := raftState(l.kit(2)).Offsets
					err := l.on(2).numbers.service.Import(reader, chunk)
					wantError(l.T, err, ErrDenied)
					if offsets := raftState(l.kit(2)).Offsets; offsets != before {
						l.T.Errorf("the denied import has set the offsets %+v", offsets)
					}
				}
				if cursor == "" {
					break
				}
			}
		})
	})
}

func TestRoles_DeniedCallOnManyKeysChangesNothing(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles, volatile: true}, func(l *apiLab) {
		valuesOf := func(number int) map[string]int {
			values := map[string]int{"other": number}
			for i := range 20 {
				values[fmt.Sprint("own/", i)] = number
			}
			return values
		}
		callers := map[context.Context]*apiTables{l.ctx: l.dialAs("editor"), l.contextOf(2, "editor"): l.on(2)}
		for ctx, a := range callers {
			stored := valuesOf(1)
			must(l.T, l.on(1).numbers.SetMany(l.ctx, stored))

			err := a.numbers.SetMany(ctx, valuesOf(2))
			wantError(l.T, err, ErrDenied)
			if failed, _ := errors.AsType[KeyErrors](err); len(failed) != len(stored) {
				l.T.Errorf("SetMany reports %d failed keys, want all %d", len(failed), len(stored))
			}
			for _, prefix := range []string{"", "own", "absent"} {
				_, err = a.numbers.DeletePrefix(ctx, prefix)
				wantError(l.T, err, ErrDenied)
			}
			for key := range stored {
				l.wantNumber(l.on(1), key, 1)
			}

			deleted, err := a.numbers.DeletePrefix(ctx, "own/")
			if deleted != 20 || err != nil {
				l.T.Errorf("DeletePrefix within the grant = %d, %v; want 20", deleted, err)
			}
		}
	})
}

func TestRoles_ReadOnlyTransactionSurvivesConflicts(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles}, func(l *apiLab) {
		attempts := 0
		must(l.T, l.dialAs("reader").transact(l.ctx, func(t TxnTable[int]) error {
			_, _ = t.Get("{a}1")
			if attempts++; attempts <= protocol.ConflictsBeforePriority {
				must(l.T, l.on(1).numbers.Set(l.ctx, "{a}1", attempts))
			}
			_, _ = t.Get("{a}2")
			return nil
		}))
		if attempts != protocol.ConflictsBeforePriority+1 {
			l.T.Errorf("got %d attempts, want %d", attempts, protocol.ConflictsBeforePriority+1)
		}
	})
}

func TestLimits_SpanTheConnectionsOfAClient(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles}, func(l *apiLab) {
		key := l.keyOn(1)
		first, second := l.dialAs("small"), l.dialAs("small")
		account := access.FromContext(l.contextOf(1, "small"))
		must(l.T, first.numbers.Set(l.ctx, key, 1))
		must(l.T, second.blobs.Set(l.ctx, key, make([]byte, 1<<20)))
		err := l.dialAs("small").numbers.Set(l.timeout(time.Second), key, 1)
		wantError(l.T, err, ErrUnavailable, client.ErrTooManyConnections)

		var watches sync.WaitGroup
		var refusals atomic.Int64
		ctx, cancel := context.WithCancel(l.ctx)
		for _, a := range []*apiTables{first, second, first} {
			watches.Go(func() {
				for _, err := range a.numbers.Watch(ctx, key) {
					if errors.Is(err, ErrTooManyWatches) {
						refusals.Add(1)
						return
					}
				}
			})
			time.Sleep(time.Second)
		}
		time.Sleep(10 * time.Second)
		if got := refusals.Load(); got != 1 {
			l.T.Errorf("%d of 3 watches were refused, want 1", got)
		}
		must(l.T, errorOfFirst(l.dialAs("reader").numbers.Watch(l.ctx, key)))
		cancel()
		watches.Wait()

		const held = 16<<20 - 64<<10 // Other connections hold this much.
		account.Charge(access.Bytes, held)
		err = first.blobs.Set(l.timeout(time.Second), key, make([]byte, 1<<20))
		wantError(l.T, err, ErrUnavailable, ErrTooManyBytes)
		_, err = first.blobs.Get(l.timeout(time.Second), key)
		wantError(l.T, err, ErrUnavailable, ErrTooManyBytes)
		l.wantNumber(first, key, 1)
		account.Release(access.Bytes, held)
		_, err = first.blobs.Get(l.ctx, key)
		must(l.T, err)

		must(l.T, errors.Join(first.numbers.raw.DB().Close(), second.numbers.raw.DB().Close()))
		l.Await(time.Minute, "the client holds nothing", func() bool {
			return account.Used(access.Connections) == 0 && account.Used(access.Watches) == 0 &&
				account.Used(access.Bytes) == 0
		})
	})
}

func TestRoles_CoverHTTP(t *testing.T) {
	var small *access.Client
	declare := func(node *clusterkit.ClusterKit) webShop {
		shop := declareWebShop(node)
		tables := shop.ServeMux
		shop.ServeMux = http.NewServeMux()
		shop.Handle("/", node.Authenticate(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if c := access.FromContext(r.Context()); c.Identity().Role == "small" {
				small = c
			}
			tables.ServeHTTP(w, r)
		})))
		shop.HandleFunc("/tables/", func(w http.ResponseWriter, r *http.Request) {
			r.Host = "localhost"
			node.Handler().ServeHTTP(w, r)
		})
		return shop
	}
	runLabWith(t, 1, true, configureRoles, declare, func(l *lab[webShop]) {
		t, shop := l.T, l.Running()[1].App
		as := func(role string) string { return "Authorization: Bearer " + tokenOf(role) }
		shop.expect(t, 401, "token", "GET /orders/{a}/own/1", "")
		shop.expect(t, 204, "", "PUT /orders/{a}/own/1", `"placed"`, as("tenant"))
		shop.expect(t, 204, "", "PUT /orders/{a}/shared/1", `"placed"`, as("operator"))
		shop.expect(t, 200, "placed", "GET /orders/?prefix={a}/shared/", "", as("tenant"))
		for _, line := range []string{
			"GET /orders/hidden", "PUT /orders/{a}/shared/1", "DELETE /orders/{a}/shared/1", "GET /orders/",
			"GET /orders/?watch=true", "GET /orders/hidden?watch=true", "DELETE /orders/?prefix={a}/shared/",
			"GET /carts/{a}/own/1",
		} {
			shop.expect(t, 403, `"denied"`, line, `"changed"`, as("tenant"))
		}
		// The node's own API serves the CLI and the dashboard.
		shop.expect(t, 401, "token", "GET /tables/orders/keys?key={a}/own/1", "")
		shop.expect(t, 204, "", "PUT /tables/orders/keys?key={a}/own/2", `"placed"`, as("tenant"))
		shop.expect(t, 200, "placed", "GET /tables/orders/keys?prefix={a}/own/", "", as("tenant"))
		for _, line := range []string{
			"GET /tables/orders/keys?key=hidden&entry=true", "PUT /tables/orders/keys?key={a}/shared/1",
			"GET /tables/orders/keys", "GET /tables/orders/keys?watch=true", "DELETE /tables/orders/keys?all=true",
			"GET /tables/carts/keys?key=a", "GET /tables/nothing/keys?key=a",
		} {
			shop.expect(t, 403, `"denied"`, line, `"changed"`, as("tenant"))
		}

		const transaction = `{"tag":"a","conditions":[{"table":"orders","key":"{a}/%s/1","exists":true}],` +
			`"writes":[{"table":"orders","key":"{a}/%s/1","value":"paid"}]}`
		shop.expect(t, 200, "", "POST /transactions", fmt.Sprintf(transaction, "shared", "own"), as("tenant"))
		shop.expect(t, 403, "", "POST /transactions", fmt.Sprintf(transaction, "hidden", "own"), as("tenant"))
		shop.expect(t, 403, "", "POST /transactions", fmt.Sprintf(transaction, "own", "shared"), as("tenant"))
		shop.expect(t, 200, "placed", "GET /orders/{a}/shared/1", "", as("reader"))

		shop.expect(t, 200, "too many watches", "GET /orders/?watch=true", "", as("small"))
		small.Charge(access.Bytes, 16<<20)
		for _, line := range []string{"GET /orders/{a}/own/1", "GET /orders/", "PUT /orders/b", "POST /transactions"} {
			shop.expect(t, 429, "too many bytes", line, `"changed"`, as("small"))
		}
		shop.expect(t, 200, "event: failure\ndata: {\"code\":\"overloaded\"", "GET /orders/{a}/own/1?watch=true", "",
			as("small"))
		small.Release(access.Bytes, 16<<20)
		shop.expect(t, 200, "paid", "GET /orders/", "", as("small"))
		if bytes, watches := small.Used(access.Bytes), small.Used(access.Watches); bytes != 0 || watches != 0 {
			t.Errorf("the client still holds %d bytes and %d watches", bytes, watches)
		}
	})
}
