package replica

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

// manyResult is the result of one key in a call for many.
type manyResult struct {
	Key, Outcome string
	Value        json.RawMessage
	Missing      bool
	Error        struct{ Code string }
}

// many serves a call for many keys, and checks its status.
func (s webShop) many(t *testing.T, status int, line, body string, headers ...string) []manyResult {
	t.Helper()
	response := s.do(t.Context(), line, body, headers...)
	var document struct{ Results []manyResult }
	if err := json.Unmarshal(response.Body.Bytes(), &document); err != nil || response.Code != status {
		t.Fatalf("%.80s %.80s: got %d %.300s (%v), want %d", line, body, response.Code, response.Body, err, status)
	}
	return document.Results
}

// expectMany compares the results with a text such as `a=1 b:missing c:refused:denied`.
func (s webShop) expectMany(t *testing.T, status int, want, line, body string, headers ...string) {
	t.Helper()
	var words []string
	for _, result := range s.many(t, status, line, body, headers...) {
		word := fmt.Sprintf("%.20s", result.Key)
		if result.Value != nil {
			word += "=" + string(result.Value)
		}
		if result.Missing {
			word += ":missing"
		}
		for _, part := range []string{result.Outcome, result.Error.Code} {
			if part != "" {
				word += ":" + part
			}
		}
		words = append(words, word)
	}
	if got := strings.Join(words, " "); got != want {
		t.Errorf("%.80s %.80s: got %s, want %s", line, body, got, want)
	}
}

// manyBodies returns the bodies that write and read count keys.
func manyBodies(prefix string, count int, value string) (object, array string) {
	keys := make([]string, count)
	for i := range keys {
		keys[i] = fmt.Sprintf(`"%s%d"`, prefix, i)
	}
	return "{" + strings.Join(keys, ":"+value+",") + ":" + value + "}", "[" + strings.Join(keys, ",") + "]"
}

func TestServeHTTP_ReadsAndWritesManyKeys(t *testing.T) {
	runLab(t, 1, true, declareLargeWebShop, func(l *lab[webShop]) {
		for _, check := range []func(*testing.T, webShop){
			checkManyShapes, checkManyRefusals, checkForgottenKey, checkManyValues, checkManyTTLs, checkManyLimits,
		} {
			check(l.T, l.Running()[1].App)
		}
	})
}

func checkManyShapes(t *testing.T, shop webShop) {
	for _, target := range []string{"/tables/orders/keys?", "/tables/orders/keys?many=true&", "/orders/?many=true&"} {
		shop.expectMany(t, 200, "", "PUT "+target, `{}`)
		shop.expectMany(t, 200, "b:written é:written", "PUT "+target, ` { "b" : "1", "\u00e9": "\n" } `)
		shop.expectMany(t, 200, `é="\n" x:missing b="1"`, "GET "+target+"key=é&key=x&key=b&key=x", "")
		shop.expectMany(t, 200, `b="1" x:missing`, "POST "+target, `["b","x","b"]`)
		shop.expectMany(t, 200, "", "POST "+target, `[]`)
		shop.expect(t, 200, `"key_base64":"/w==","missing":true`, "GET "+target+"key=%FF&key=b", "")
		shop.expect(t, 204, "", "DELETE /orders/b", "")
	}
	shop.expectMany(t, 200, "x:missing", "GET /tables/orders/keys?many=true&key=x", "")
	shop.expectMany(t, 200, "", "GET /tables/orders/keys?many=true", "")
}

func checkManyRefusals(t *testing.T, shop webShop) {
	const keys, valid = "/tables/orders/keys", `{"r":"1"}`
	for _, body := range []string{
		``, `null`, `"r"`, `["r"]`, `{"r":"1"`, `{"r":"1",}`, `{"r":"1"}{}`, `{"r":"1","\u0072":"2"}`,
		`{"r":"1","":"2"}`, "{\"r\":\"1\",\"\xff\":\"2\"}", `{"r":"1","\ud83d":"2"}`,
	} {
		shop.expect(t, 400, "invalid_request", "PUT "+keys, body)
	}
	for _, body := range []string{``, valid, `[1]`, `[["r"]]`, `[""]`, `["r"`} {
		shop.expect(t, 400, "invalid_request", "POST "+keys, body)
	}
	for _, line := range []string{
		"PUT " + keys + "?key=", "PUT " + keys + "?key", "PUT " + keys + "?key=r&key=s", "PUT " + keys + "?kye=r",
		"PUT " + keys + "?key=r&many=true", "PUT " + keys + "?many=false", "PUT " + keys + "?ttl=-1s",
		"PUT /orders/r?many=true", "GET " + keys + "?key=r&key=", "GET /orders/?many=true&key=",
		"GET /orders/?key=r&key=s", "GET " + keys + "?key=r&key=s&prefix=r", "GET " + keys + "?key=r&key=s&watch=true",
		"DELETE " + keys + "?key=r&key=s", "DELETE " + keys + "?many=true&all=true",
	} {
		shop.expect(t, 400, "invalid_request", line, valid)
	}
	for _, header := range []string{"If-Match: *", "If-Match: ", "If-None-Match: *", "Idempotency-Key: k"} {
		shop.expect(t, 400, "invalid_request", "PUT "+keys, valid, header)
	}
	shop.expect(t, 400, "If-Match", "GET "+keys+"?key=r&key=s", "", `If-Match: "1"`)
	shop.expect(t, 405, "method_not_allowed", "PUT /orders/", valid)
	shop.expect(t, 405, "method_not_allowed", "DELETE /orders/?many=true&all=true", "")
	shop.expect(t, 404, "not_found", "GET /orders/r", "")
}

// In the table "documents", an object is a value, and so is each of its members.
func checkForgottenKey(t *testing.T, shop webShop) {
	const keys, document = "/tables/documents/keys", `{"name":"Ada"}`
	shop.expect(t, 204, "", "PUT "+keys+"?key=name", `"kept"`)
	tooLarge := `{"name":"Ada","photo":` + jsonString(2<<20) + `}`
	for _, body := range []string{document, "\ufeff" + document, tooLarge} {
		shop.expect(t, 400, "add key=NAME", "PUT "+keys, body)
	}
	shop.expect(t, 400, "add key=NAME", "PUT "+keys+"?ttl=1h", document)
	shop.expect(t, 400, "add key=NAME", "PUT /tables/carts/keys", `{"items":["tea"]}`)
	shop.expect(t, 200, "kept", "GET "+keys+"?key=name", "")

	// A mistake keeps this body from being a value, but its first member is one.
	shop.expect(t, 400, "add key=NAME", "PUT /tables/carts/keys", `{"previous":{},"itmes":["tea"]}`)
	shop.expect(t, 404, "not_found", "GET /carts/previous", "")
	shop.expectMany(t, 200, "previous:written", "PUT /tables/carts/keys", `{"previous":{}}`)

	shop.expectMany(t, 200, "", "PUT "+keys, `{}`)
	shop.expectMany(t, 200, "name:written", "PUT "+keys+"?many=true", document)
	shop.expect(t, 200, "Ada", "GET "+keys+"?key=name", "")
}

func checkManyValues(t *testing.T, shop webShop) {
	type newerCart struct {
		Items  []string `json:"items"`
		Coupon string   `json:"coupon"`
	}
	newer, err := CBOR.Marshal(newerCart{Coupon: "free"})
	must(t, err)
	must(t, shop.carts.raw.Set(t.Context(), "{v}newer", rawtable.WriteOptions{}, func() ([]byte, error) {
		return newer, nil
	}))
	must(t, shop.carts.Set(t.Context(), "{v}secret", webCart{Secret: "hidden"}))

	body := `{"{v}secret":{},"{v}typo":{"itmes":[]},"{v}newer":{"items":["tea"]},"{v}new":{}}`
	shop.expectMany(t, 409, "{v}secret:refused:no_json {v}typo:refused:invalid_value {v}newer:written {v}new:written",
		"PUT /tables/carts/keys?many=true", body)
	shop.expect(t, 409, `],"error":{"code":"partly_written"`, "PUT /tables/carts/keys?many=true", body)
	shop.expect(t, 409, `],"code":"partly_written"`, "PUT /carts/?many=true", body)
	shop.expect(t, 200, `"incomplete":true`, "GET /tables/carts/keys?many=true&key={v}newer", "")
	shop.expectMany(t, 200, `{v}newer={"items":["tea"]} {v}typo:missing`,
		"POST /carts/?many=true", `["{v}newer","{v}typo"]`)
	if cart, err := shop.carts.Get(t.Context(), "{v}secret"); err != nil || cart.Secret != "hidden" {
		t.Errorf("got %+v and %v, want the secret", cart, err)
	}
	shop.expectMany(t, 400, "v:refused:invalid_value", "PUT /tables/orders/keys", `{"v":null}`)
	shop.expectMany(t, 400, "v:refused:invalid_value", "PUT /carts/?many=true", `{"v":{"weight":1,"weight":2}}`)

	must(t, shop.orders.Set(t.Context(), "binary", "\xff"))
	shop.expect(t, 500, "no_json", "PUT /orders/binary", `"text"`)
	shop.expectMany(t, 500, "binary:refused:no_json", "PUT /tables/orders/keys", `{"binary":"text"}`)
}

func checkManyTTLs(t *testing.T, shop webShop) {
	expectTTL := func(key string, want time.Duration) {
		t.Helper()
		got, _ := time.ParseDuration(shop.expect(t, 200, "", "GET /expiring/"+key, "").Get("TTL"))
		if got.Round(time.Minute) != want {
			t.Errorf("%s has the TTL %v, want %v", key, got, want)
		}
	}
	shop.many(t, 200, "PUT /tables/expiring/keys?ttl=3h", `{"own":"1"}`)
	shop.many(t, 200, "PUT /expiring/?many=true&ttl=0", `{"never":"1"}`)
	shop.many(t, 200, "PUT /tables/expiring/keys", `{"own":"2","never":"2","default":"2"}`)
	expectTTL("own", 3*time.Hour)
	expectTTL("never", 0)
	expectTTL("default", time.Hour)
	shop.many(t, 200, "PUT /tables/expiring/keys?ttl=2h", `{"own":"3"}`)
	expectTTL("own", 2*time.Hour)
}

func checkManyLimits(t *testing.T, shop webShop) {
	const put, post = "PUT /tables/orders/keys", "POST /tables/orders/keys"
	object, array := manyBodies("n", 10_001, `"x"`)
	shop.expect(t, 413, "10000 keys", put, object)
	shop.expect(t, 413, "10000 keys", post, array)
	shop.expect(t, 404, "", "GET /orders/n0", "")
	object, array = manyBodies("n", 10_000, `"x"`)
	shop.many(t, 200, put, object)
	if got := strings.Count(shop.do(t.Context(), post, array).Body.String(), `"value":"x"`); got != 10_000 {
		t.Errorf("got %d values, want 10000", got)
	}
	shop.expect(t, 200, "results", put, "{}"+strings.Repeat(" ", 8<<20-2))
	shop.expect(t, 413, "too_large", put, "{}"+strings.Repeat(" ", 8<<20-1))

	long := strings.Repeat("k", 4<<10+1)
	shop.expectMany(t, 409, long[:20]+":refused:too_large big:refused:too_large fits:written", put,
		`{"`+long+`":"","big":`+jsonString(1<<20+1)+`,"fits":""}`)
	shop.expectMany(t, 413, long[:20]+`:too_large fits=""`, post, `["`+long+`","fits"]`)

	// The first values exceed the limit as they are stored, and the others only as JSON.
	for value, count := range map[string]int{strings.Repeat("x", 1<<20): 34, strings.Repeat("\x00", 1<<20): 6} {
		for i := range count {
			must(t, shop.orders.Set(t.Context(), fmt.Sprint("large", i), value))
		}
		_, array = manyBodies("large", count, "")
		size := 0
		for _, result := range shop.many(t, 413, post, array) {
			size += len(result.Value)
			if result.Missing || (result.Value == nil) != (result.Error.Code == "too_large") {
				t.Errorf("%s has %d bytes and the error %q", result.Key, len(result.Value), result.Error.Code)
			}
		}
		if size < 24<<20 || size > 32<<20 {
			t.Errorf("the values have %d bytes, want almost 32 MiB", size)
		}
	}
}

func TestServeHTTP_WritesManyBusyKeys(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		object, array := manyBodies("{a}", 20, `"x"`)
		var clients sync.WaitGroup
		for range 4 {
			clients.Go(func() { shop.expect(t, 200, "written", "PUT /orders/?many=true", object) })
		}
		clients.Go(func() { shop.expect(t, 204, "", "PUT /orders/{a}7?ttl=1h", `"x"`) })
		clients.Wait()
		body := shop.do(t.Context(), "POST /orders/?many=true", array).Body.String()
		if strings.Count(body, `"value":"x"`) != 20 || strings.Count(body, `"ttl"`) != 1 {
			t.Errorf("got %s, want 20 values, of which one has kept its TTL", body)
		}
	})
}

func TestServeHTTP_ReportsTrueOutcomesOfManyKeys(t *testing.T) {
	runLab(t, 3, false, declareWebShop, func(l *lab[webShop]) {
		t, shop := l.T, l.Running()[1].App
		write := func(status int, value string) []manyResult {
			object, _ := manyBodies("k", 50, value)
			return shop.many(t, status, "PUT /orders/?many=true", object)
		}
		write(200, `"first"`)
		l.Crash(2)
		write(200, `"second"`) // It waits for the failover.

		l.Crash(3)
		object, array := manyBodies("k", 50, `"third"`)
		response := shop.do(t.Context(), "PUT /orders/?many=true", object)
		var failed struct{ Results []manyResult }
		must(t, json.Unmarshal(response.Body.Bytes(), &failed))
		if response.Code < 400 || len(failed.Results) != 50 {
			t.Fatalf("without a quorum, got %d %.300s", response.Code, response.Body)
		}
		l.Start(2)
		l.Start(3)
		l.Healthy()
		for i, read := range shop.many(t, 200, "POST /orders/?many=true", array) {
			outcome := failed.Results[i].Outcome
			want := map[string]string{"written": `"third"`, "refused": `"second"`}[outcome]
			if outcome != "unknown" && string(read.Value) != want {
				t.Errorf("%s was %s, but has the value %s", read.Key, outcome, read.Value)
			}
		}
	})
}

func TestRoles_CoverEachOfManyKeys(t *testing.T) {
	var last *access.Client
	declare := func(node *clusterkit.ClusterKit) webShop {
		shop := declareLargeWebShop(node)
		tables := shop.ServeMux
		shop.ServeMux = http.NewServeMux()
		shop.Handle("/tables/", tables)
		shop.Handle("/", node.Authenticate(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			last = access.FromContext(r.Context())
			tables.ServeHTTP(w, r)
		})))
		return shop
	}
	runLabWith(t, 1, true, configureRoles, declare, func(l *lab[webShop]) {
		t, shop := l.T, l.Running()[1].App
		as := func(role string) string { return "Authorization: Bearer " + tokenOf(role) }
		must(t, shop.orders.SetMany(t.Context(), map[string]string{"{a}/shared/1": "s", "{a}/hidden": "h"}))
		for _, target := range []string{"/tables/orders/keys", "/orders/?many=true"} {
			shop.expect(t, 401, "token", "POST "+target, `["{a}/own/1"]`)
			shop.expectMany(t, 200, "{a}/own/1:written", "PUT "+target, `{"{a}/own/1":"o"}`, as("tenant"))
			shop.expectMany(t, 403, "{a}/own/1:refused:denied {a}/shared/1:refused:denied",
				"PUT "+target, `{"{a}/own/1":"x","{a}/shared/1":"x"}`, as("tenant"))
			shop.expectMany(t, 403, "{a}/own/1:refused:denied", "PUT "+target, `{"{a}/own/1":"x"}`, as("reader"))
			shop.expectMany(t, 403, `{a}/own/1="o" {a}/hidden:denied {a}/shared/1="s" absent:denied`,
				"POST "+target, `["{a}/own/1","{a}/hidden","{a}/shared/1","absent"]`, as("tenant"))
			shop.expectMany(t, 200, `{a}/hidden="h"`, "POST "+target, `["{a}/hidden"]`, as("reader"))
		}
		shop.expect(t, 403, "denied", "POST /tables/carts/keys", `[]`, as("tenant"))

		// The role may hold 16 MiB.
		for i := range 20 {
			must(t, shop.orders.Set(t.Context(), fmt.Sprint("large", i), strings.Repeat("x", 1<<20)))
		}
		object, array := manyBodies("large", 20, `"x"`)
		shop.many(t, 429, "POST /orders/?many=true", array, as("small"))
		last.Charge(access.Bytes, 16<<20)
		shop.expect(t, 429, "too many bytes", "PUT /orders/?many=true", object, as("small"))
		last.Release(access.Bytes, 16<<20)
		shop.many(t, 200, "PUT /orders/?many=true", object, as("small"))
		if bytes := last.Used(access.Bytes); bytes != 0 {
			t.Errorf("the client still holds %d bytes", bytes)
		}
	})
}
