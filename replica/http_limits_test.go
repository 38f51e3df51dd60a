package replica

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/skshohagmiah/clusterkit"
)

// foreignCodec hides which codec it is.
type foreignCodec struct{ Codec }

// declareLargeWebShop adds a table of strings for each codec, a table with a TTL, and the node's API.
func declareLargeWebShop(node *clusterkit.ClusterKit) webShop {
	shop := declareWebShop(node)
	for name, table := range map[string]http.Handler{
		"documents": New[json.RawMessage](node, "documents", Options{}),
		"cbor":      New[string](node, "cbor", Options{Codec: CBOR}),
		"json":      New[string](node, "json", Options{Codec: JSON}),
		"custom":    New[string](node, "custom", Options{Codec: foreignCodec{JSON}}),
		"protobuf":  New[*wrapperspb.StringValue](node, "protobuf", Options{}),
	} {
		shop.Handle("/"+name+"/", http.StripPrefix("/"+name+"/", table))
	}
	expiring := New[string](node, "expiring", Options{TTL: time.Hour})
	shop.Handle("/expiring/", http.StripPrefix("/expiring/", expiring))
	transactions, err := TransactionHandler(expiring)
	if err != nil {
		panic(err)
	}
	shop.Handle("/expiring-transactions", transactions)
	api := node.Handler()
	shop.HandleFunc("/tables/", func(w http.ResponseWriter, r *http.Request) {
		r.Host = "localhost"
		api.ServeHTTP(w, r)
	})
	return shop
}

// The checks share one node. They state each limit as the documentation does, and not through its constant.
func TestServeHTTP_KeepsTheDocumentedLimits(t *testing.T) {
	runLab(t, 1, true, declareLargeWebShop, func(l *lab[webShop]) {
		for _, check := range []func(*testing.T, webShop){
			checkHTTPUnknownInput, checkHTTPSizes, checkHTTPPages, checkHTTPTransactionSize, checkHTTPTTLs,
			checkHTTPEntries, checkHTTPStreamTimes, checkHTTPIdempotencyKeys,
		} {
			check(l.T, l.Running()[1].App)
		}
	})
}

func jsonString(length int) string { return `"` + strings.Repeat("x", length) + `"` }

// orderWrites returns a transaction that writes count keys with a tag.
func orderWrites(tag string, count int, value string) string {
	writes := make([]string, count)
	for i := range writes {
		writes[i] = fmt.Sprintf(`{"table":"orders","key":"{%s}%d","value":%s}`, tag, i, value)
	}
	return fmt.Sprintf(`{"tag":%q,"writes":[%s]}`, tag, strings.Join(writes, ","))
}

func checkHTTPUnknownInput(t *testing.T, shop webShop) {
	for _, line := range []string{
		"GET /orders/a?", "HEAD /orders/a?", "PUT /orders/{u}?", "DELETE /orders/a?", "GET /orders/?",
		"DELETE /orders/?prefix=a&", "HEAD /orders/a?watch=true&", "HEAD /orders/?watch=true&",
		"GET /tables/orders/keys?", "PUT /tables/orders/keys?key={u}&",
	} {
		shop.expect(t, 400, "dry_run", line+"dry_run=true", `""`)
	}
	valid := orderWrites("u", 1, `""`)
	shop.expect(t, 400, "dry_run", "POST /transactions?dry_run=true", valid)
	shop.expect(t, 400, "malformed", "POST /transactions?%", valid)
	shop.expect(t, 400, "If-Match", "POST /transactions", valid, `If-Match: "1"`)
	for _, edit := range [][2]string{
		{`"tag"`, `"conditions":[{"table":"orders","key":"{u}","exists":true}],"conditions":[],"tag"`},
		{`"tag"`, `"Tag"`},
		{`"value"`, `"value":"first","value"`},
		{`{u}0`, `{u}\ud83d`},
		{`{u}0`, "{u}\xff"},
	} {
		shop.expect(t, 400, "invalid_request", "POST /transactions", strings.Replace(valid, edit[0], edit[1], 1))
	}
	shop.expect(t, 400, "invalid_value", "POST /transactions", orderWrites("u", 1, "null"))
	shop.expect(t, 400, "invalid_value", "PUT /carts/{u}", `{"weight":1234567890123456789}`)
	shop.expect(t, 200, `{"entries":[]}`, "GET /orders/?prefix={u}", "")

	shop.expect(t, 200, `{"revision":"0"}`, "POST /transactions", `{"tag":"u","conditions":null,
		"writes":[{"table":"orders","key":"{u}","delete":true,"ttl":null}]}`)
}

func checkHTTPSizes(t *testing.T, shop webShop) {
	for table, overhead := range map[string]int{"orders": 0, "cbor": 5, "json": 2, "custom": 2, "protobuf": 4} {
		largest := 1<<20 - overhead
		shop.expect(t, 413, "too_large", "PUT /"+table+"/large", jsonString(largest+1))
		shop.expect(t, 204, "", "PUT /"+table+"/large", jsonString(largest))
		shop.expect(t, 200, jsonString(largest), "GET /"+table+"/large", "")
	}
	for _, target := range []string{"/orders/", "/tables/orders/keys?key="} {
		padded := `""` + strings.Repeat(" ", 8<<20-2)
		shop.expect(t, 204, "", "PUT "+target+"padded", padded)
		shop.expect(t, 413, "too_large", "PUT "+target+"padded", padded+" ")
		key := strings.Repeat("%FF", 4<<10)
		shop.expect(t, 204, "", "PUT "+target+key, `""`)
		shop.expect(t, 413, "too_large", "PUT "+target+key+"x", `""`)
	}
	shop.expect(t, 200, `{"entries":[]}`, "GET /orders/?cursor="+cursorAfter(strings.Repeat("\xff", 4<<10)), "")
	padded := `{"tag":"a"}` + strings.Repeat(" ", 8<<20)
	shop.expect(t, 200, "revision", "POST /transactions", padded[:8<<20])
	shop.expect(t, 413, "too_large", "POST /transactions", padded[:8<<20+1])
}

func checkHTTPPages(t *testing.T, shop webShop) {
	shop.expect(t, 413, "too_large", "POST /transactions", orderWrites("p", 1025, `""`))
	shop.expect(t, 200, "revision", "POST /transactions", orderWrites("p", 1024, `""`))
	for i := range 5 {
		err := shop.orders.Set(t.Context(), fmt.Sprint("{l}", i), strings.Repeat("x", 1<<20))
		expectTxnError(t, "Set", err, nil)
	}
	for query, want := range map[string]int{"{p}": 100, "{p}&limit=1": 1, "{p}&limit=1001": 1001, "{l}": 4} {
		body := shop.do(t.Context(), "GET /orders/?prefix="+query, "").Body.String()
		if got := strings.Count(body, `"key"`); got != want || !strings.Contains(body, `"cursor"`) {
			t.Errorf("prefix=%s: got %d entries, want %d and a cursor", query, got, want)
		}
	}
	shop.expect(t, 200, `"key":"{p}999"`, "GET /orders/?prefix={p}&limit=10000", "")
	shop.expect(t, 400, "invalid_request", "DELETE /orders/?prefix={p}&limit=0", "")
	shop.expect(t, 400, "invalid_request", "DELETE /orders/?prefix={p}&limit=100001", "")
	shop.expect(t, 200, `"deleted":1}`, "DELETE /orders/?prefix={p}&limit=1", "")
	shop.expect(t, 200, `{"deleted":1023}`, "DELETE /orders/?prefix={p}&limit=100000", "")
}

func TestServeHTTP_FillsAPageOfSmallEntriesAfterOneOfLargeEntries(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		must(t, shop.orders.Set(t.Context(), "large", strings.Repeat("x", 1<<20)))
		var want []string
		for i := range 16 {
			key := strings.Repeat("a", i)
			must(t, shop.orders.Set(t.Context(), key, ""))
			want = slices.Insert(want, 0, key)
			shop.expect(t, 200, "large", "GET /orders/?prefix=large", "")
			var page struct {
				Entries []struct{ Key string }
				Cursor  string
			}
			body := shop.do(t.Context(), "GET /orders/?reverse=true&after=b", "").Body.Bytes()
			must(t, json.Unmarshal(body, &page))
			var got []string
			for _, entry := range page.Entries {
				got = append(got, entry.Key)
			}
			if !slices.Equal(got, want) || page.Cursor != "" {
				t.Errorf("got %q and the cursor %q, want %q and none", got, page.Cursor, want)
			}
		}
	})
}

func checkHTTPTransactionSize(t *testing.T, shop webShop) {
	shop.expect(t, 413, "too_large", "POST /transactions", orderWrites("s", 3, jsonString(1<<20)))
	shop.expect(t, 200, "revision", "POST /transactions", orderWrites("s", 3, jsonString(1<<20-200)))
}

func checkHTTPTTLs(t *testing.T, shop webShop) {
	for _, step := range []struct {
		query string
		want  time.Duration
	}{{"", time.Hour}, {"?ttl=1h30m", 90 * time.Minute}, {"?ttl=0", 0}} {
		shop.expect(t, 204, "", "PUT /expiring/{a}"+step.query, `"1"`)
		shop.expect(t, 204, "", "PUT /expiring/{a}", `"2"`)
		shop.expect(t, 200, "revision", "POST /expiring-transactions",
			`{"tag":"a","writes":[{"table":"expiring","key":"{a}","value":"3"}]}`)
		header := shop.expect(t, 200, `"3"`, "GET /expiring/{a}", "").Get("TTL")
		if got, _ := time.ParseDuration(header); got.Round(time.Minute) != step.want {
			t.Errorf("after PUT%s and two writes without a ttl: got TTL %q, want %v", step.query, header, step.want)
		}
	}
}

func checkHTTPEntries(t *testing.T, shop webShop) {
	expectTxnError(t, "Set", shop.orders.Set(t.Context(), "binary", "\xff"), nil)
	shop.expect(t, 200, `"value":"`+"\ufffd"+`","value_base64":"/w=="`, "GET /orders/binary?entry=true", "")
	shop.expect(t, 412, "condition_failed", "GET /orders/binary", "", `If-Match: "1"`)
	shop.expect(t, 204, "", "PUT /files/a%2F%2Fb%2F..%2Fc", `""`)
	shop.expect(t, 200, `"key":"a//b/../c","value":""`, "GET /files/", "")
	for table, want := range map[string]string{"files": "bytes", "carts": "json"} {
		if got := shop.expect(t, 200, "", "GET /tables/"+table+"/keys", "").Get("Value-Type"); got != want {
			t.Errorf("%s: got Value-Type %q, want %s", table, got, want)
		}
	}
	if got := shop.expect(t, 405, "", "PATCH /orders/a", `""`).Get("Allow"); got != "GET, HEAD, PUT, DELETE" {
		t.Errorf("got Allow %q", got)
	}

	other := retyped[int](t, shop.carts)
	expectTxnError(t, "Set", other.Set(t.Context(), "number", 1), nil)
	shop.expect(t, 500, "type_mismatch", "GET /carts/number", "")
	shop.expect(t, 500, "type_mismatch", "PUT /carts/number", "{}")
	shop.expect(t, 200, `"error":{"code":"type_mismatch"`, "GET /carts/?prefix=number", "")
}

// stalledWriter is the connection of a client that does not read. Every write times out.
type stalledWriter struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (w *stalledWriter) SetWriteDeadline(deadline time.Time) error {
	w.deadline = deadline
	return nil
}

func (w *stalledWriter) Write([]byte) (int, error) {
	return 0, context.DeadlineExceeded
}

func checkHTTPStreamTimes(t *testing.T, shop webShop) {
	for duration, want := range map[time.Duration]int{14900 * time.Millisecond: 1, 15100 * time.Millisecond: 2} {
		ctx, cancel := context.WithTimeout(t.Context(), duration)
		body := shop.do(ctx, "GET /orders/idle?watch=true", "").Body.String()
		cancel()
		if got := strings.Count(body, ": heartbeat"); got != want || strings.Contains(body, "id: ") {
			t.Errorf("after %v: got %q, want %d comment lines and no cursor", duration, body, want)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	w := &stalledWriter{ResponseRecorder: httptest.NewRecorder()}
	shop.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/orders/idle?watch=true", nil))
	if timeout := time.Until(w.deadline).Round(time.Second); timeout != time.Minute || ctx.Err() != nil {
		t.Errorf("got a write timeout of %v and %v, want a minute and an ended watch", timeout, ctx.Err())
	}
}

func checkHTTPIdempotencyKeys(t *testing.T, shop webShop) {
	for length, status := range map[int]int{0: 400, 1: 204, 256: 204, 257: 400} {
		shop.expect(t, status, "", "PUT /orders/i", `""`, "Idempotency-Key: "+strings.Repeat("k", length))
	}
	shop.expect(t, 422, "reused", "PUT /orders/i?ttl=1h", `""`, "Idempotency-Key: k")
	shop.expect(t, 422, "reused", "DELETE /orders/i", "", "Idempotency-Key: k")
	shop.expect(t, 200, "", "POST /transactions", orderWrites("i", 1, `""`), "Idempotency-Key: k")
	shop.expect(t, 200, "", "POST /transactions", orderWrites("j", 1, `""`), "Idempotency-Key: k")

	shop.expect(t, 204, "", "PUT /orders/j", `"a"`, "Idempotency-Key: k", "If-None-Match: *")
	time.Sleep(10*time.Minute - time.Second)
	shop.expect(t, 204, "", "PUT /orders/j", `"a"`, "Idempotency-Key: k", "If-None-Match: *")
	time.Sleep(2 * time.Second)
	shop.expect(t, 412, "", "PUT /orders/j", `"a"`, "Idempotency-Key: k", "If-None-Match: *")
}

func TestServeHTTP_SendsNoCursorThatTheServerWouldRefuse(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		for cookieBytes, want := range map[int]string{1000: "id: A", 2000: "id: resync"} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			ctx = context.WithValue(ctx, http.ServerContextKey, &http.Server{MaxHeaderBytes: 2048})
			response := shop.do(ctx, "GET /orders/?watch=true", "", "Cookie: "+strings.Repeat("x", cookieBytes))
			cancel()
			if !strings.Contains(response.Body.String(), "event: synced\ndata: {}\n"+want) {
				t.Errorf("with a cookie of %d bytes: got %q, want %s", cookieBytes, response.Body, want)
			}
		}
	})
}
