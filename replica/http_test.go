package replica

import (
	"bufio"
	"context"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablehttp"
)

type webCart struct {
	Items  []string `json:"items"`
	Weight float64  `json:"weight,omitempty"`
	Secret string   `json:"-" cbor:"secret"`
}

type webShop struct {
	*http.ServeMux
	carts  *Table[webCart]
	orders *Table[string]
}

func declareWebShop(node *clusterkit.ClusterKit) webShop {
	shop := webShop{
		ServeMux: http.NewServeMux(),
		carts:    New[webCart](node, "carts", Options{}),
		orders:   New[string](node, "orders", Options{}),
	}
	shop.Handle("/carts/", http.StripPrefix("/carts/", shop.carts))
	shop.Handle("/orders/", http.StripPrefix("/orders/", shop.orders))
	shop.Handle("/files/", http.StripPrefix("/files", New[[]byte](node, "files", Options{})))
	transactions, err := TransactionHandler(shop.carts, shop.orders)
	if err != nil {
		panic(err)
	}
	shop.Handle("/transactions", transactions)
	return shop
}

// do serves a request of the form "METHOD TARGET". Each header has the form "Name: value".
func (s webShop) do(ctx context.Context, line, body string, headers ...string) *httptest.ResponseRecorder {
	method, target, _ := strings.Cut(line, " ")
	request := httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	request.Header.Set("Content-Type", "application/json")
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		request.Header.Set(name, value)
	}
	recorder := httptest.NewRecorder()
	s.ServeHTTP(recorder, request)
	return recorder
}

// expect checks the status of a response and a part of its body.
func (s webShop) expect(t *testing.T, status int, part, line, body string, headers ...string) http.Header {
	t.Helper()
	response := s.do(t.Context(), line, body, headers...)
	if response.Code != status || !strings.Contains(response.Body.String(), part) {
		t.Errorf("%.80s %.200s %v: got %d %.300s, want %d with %s",
			line, body, headers, response.Code, response.Body, status, part)
	}
	return response.Header()
}

func runWebShop(t *testing.T, test func(t *testing.T, shop webShop)) {
	runLab(t, 1, true, declareWebShop, func(l *lab[webShop]) { test(l.T, l.Running()[1].App) })
}

// curl runs a command of the documentation, and returns its output with only the documented headers.
func (s webShop) curl(t *testing.T, command string) string {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	words := regexp.MustCompile(`(?:'[^']*'|"[^"]*"|[^\s'"])+`).FindAllString(command, -1)
	unquote := func(word string) string {
		return regexp.MustCompile(`'([^']*)'|"([^"]*)"`).ReplaceAllString(word, "$1$2")
	}
	method, body := "GET", ""
	var headers []string
	for i, word := range words[:len(words)-1] {
		argument := strings.ReplaceAll(unquote(words[i+1]), "`", `"`)
		switch word {
		case "-X":
			method = argument
		case "-H":
			headers = append(headers, argument)
		case "-d":
			body = argument
		case "--json":
			method, body = "POST", argument
		}
	}
	response := s.do(ctx, method+" "+unquote(words[len(words)-1]), body, headers...)
	output := ""
	if words[0] == "-i" {
		output = fmt.Sprintf("HTTP/1.1 %d %s\n", response.Code, http.StatusText(response.Code))
		for _, name := range []string{"ETag", "TTL"} {
			if value := response.Header().Get(name); value != "" {
				output += name + ": " + value + "\n"
			}
		}
	}
	return output + strings.ReplaceAll(response.Body.String(), ": heartbeat\n\n", "")
}

func TestServeHTTP_MatchesTheDocumentation(t *testing.T) {
	document, err := os.ReadFile("testdata/curl.txt")
	if err != nil {
		t.Fatal(err)
	}
	withoutComments := regexp.MustCompile(`(?m)^#.*\n`).ReplaceAllString(string(document), "")
	examples := strings.Split(withoutComments, "$ curl ")[1:]
	if len(examples) < 10 {
		t.Fatalf("found only %d examples", len(examples))
	}
	runWebShop(t, func(t *testing.T, shop webShop) {
		variables := map[string]string{"URL": ""}
		for _, example := range examples {
			end := regexp.MustCompile(`"\$URL.*\n`).FindStringIndex(example)[1]
			got := shop.curl(t, os.Expand(example[:end], func(name string) string { return variables[name] }))
			pattern := regexp.QuoteMeta(strings.Join(strings.Fields(example[end:]), " "))
			pattern = regexp.MustCompile(`\d{10,}|\d+\\\.\d+|(AQ)?(\\\.){3}`).ReplaceAllString(pattern, `[^"]+`)
			if !regexp.MustCompile("^" + pattern + "$").MatchString(strings.Join(strings.Fields(got), " ")) {
				t.Errorf("curl %sprinted\n%s", example, got)
			}
			if match := regexp.MustCompile(`(?:ETag: |"revision":)"(\d+)"`).FindStringSubmatch(got); match != nil {
				variables["REVISION"] = match[1]
				variables["ETAG"] = "`" + match[1] + "`" // curl turns these into quotes after it has split the command.
			}
			if match := regexp.MustCompile(`"cursor":"(.*?)"`).FindStringSubmatch(got); match != nil {
				variables["CURSOR"] = match[1]
			}
		}
	})
}

func TestServeHTTP_TakesATagThatAProxyHasChanged(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		for _, form := range []string{`W/"%s"`, `"%s-gzip"`, `"%s-zstd"`, `W/"%s-br"`, `"other", W/"%s"`} {
			readTag := func() string {
				header := shop.expect(t, 200, "", "GET /orders/a", "")
				if got := header.Get("Cache-Control"); got != "no-cache, no-transform" {
					t.Errorf("got Cache-Control %q, with which Envoy would remove the tag", got)
				}
				return fmt.Sprintf(form, strings.Trim(header.Get("ETag"), `"`))
			}
			shop.expect(t, 204, "", "PUT /orders/a", `"first"`)
			tag := readTag()
			shop.expect(t, 304, "", "GET /orders/a", "", "If-None-Match: "+tag)
			shop.expect(t, 200, "", "GET /orders/a", "", "If-Match: "+tag)
			shop.expect(t, 412, "condition_failed", "PUT /orders/a", `"lost"`, "If-None-Match: "+tag)
			shop.expect(t, 204, "", "PUT /orders/a", `"second"`, "If-Match: "+tag)
			shop.expect(t, 412, "read it again", "PUT /orders/a", `"lost"`, "If-Match: "+tag)
			shop.expect(t, 412, "read it again", "DELETE /orders/a", "", "If-Match: "+tag)
			shop.expect(t, 200, `"second"`, "GET /orders/a", "", "If-None-Match: "+tag)
			shop.expect(t, 204, "", "DELETE /orders/a", "", "If-Match: "+readTag())
		}
	})
}

func TestServeHTTP_NamesATagThatCanNeverMatch(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		shop.expect(t, 204, "", "PUT /orders/a", `"first"`)
		for header, want := range map[string]string{
			"If-Match: ":           "If-Match is empty",
			"If-Match: undefined":  "If-Match is undefined",
			"If-Match: 7":          "If-Match is 7",
			`If-Match: "0"`:        `If-Match is \"0\"`,
			`If-Match: "07"`:       `If-Match is \"07\"`,
			`If-Match: W/"7-lzma"`: `If-Match is W/\"7-lzma\"`,
			`If-None-Match: "*"`:   `If-None-Match is \"*\"`,
		} {
			shop.expect(t, 400, want, "PUT /orders/a", `"lost"`, header)
			shop.expect(t, 400, want, "DELETE /orders/a", "", header)
		}
		shop.expect(t, 400, "If-Match is 7", "GET /orders/a", "", "If-Match: 7")
		shop.expect(t, 200, `"first"`, "GET /orders/a", "", `If-None-Match: "of-a-cache"`)
	})
}

func TestServeHTTP_RefusesBadRequestsWithoutEffect(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		shop.expect(t, 204, "", "PUT /orders/{a}", `"first"`, "Idempotency-Key: k")
		etag := shop.expect(t, 200, `"first"`, "GET /orders/{a}", "").Get("ETag")
		shop.expect(t, 304, "", "GET /orders/{a}", "", `If-None-Match: "1", W/`+etag)
		shop.expect(t, 200, "", "HEAD /orders/{a}", "")
		shop.expect(t, 404, "not_found", "GET /orders/missing", "")
		shop.expect(t, 412, "condition_failed", "PUT /orders/missing", `""`, "If-Match: *")
		shop.expect(t, 412, "condition_failed", "DELETE /orders/missing", "", "If-Match: *")
		for _, header := range []string{`If-Match: "1"`, `If-Match: W/"1"`, "If-None-Match: *"} {
			shop.expect(t, 412, "condition_failed", "PUT /orders/{a}", `""`, header)
			shop.expect(t, 412, "condition_failed", "DELETE /orders/{a}", "", header)
		}
		shop.expect(t, 422, "idempotency_key_reused", "PUT /orders/{a}", `"second"`, "Idempotency-Key: k")
		shop.expect(t, 405, "method_not_allowed", "POST /orders/{a}", `""`)
		shop.expect(t, 405, "method_not_allowed", "PUT /orders/", `""`)
		shop.expect(t, 405, "method_not_allowed", "GET /transactions", "")
		for _, size := range []int{MaxValueBytes + 1, 8 << 20} {
			shop.expect(t, 413, "too_large", "PUT /orders/{a}", `"`+strings.Repeat("x", size)+`"`)
		}
		for _, body := range []string{"", "1", `"a" "b"`} {
			shop.expect(t, 400, "invalid_value", "PUT /orders/{a}", body)
		}
		for _, line := range []string{
			"PUT /orders/{a}?ttl=5", "PUT /orders/{a}?ttl=-1s", "PUT /orders/{a}?tll=1s", "DELETE /orders/",
			"DELETE /orders/?all=false", "DELETE /orders/?all=true&prefix=x", "DELETE /orders/?all=true&prefix=%",
			"GET /orders/?limit=0", "GET /orders/?limit=10001", "GET /orders/?cursor=!",
			"GET /orders/?watch=true&cursor=x", "GET /orders/?reverse=false", "GET /orders/?prefix=a&after=b",
			"GET /orders/?prefix=a&cursor=" + cursorAfter("b"), "GET /orders/?reverse=true&cursor=" + cursorAfter("b"),
			"GET /orders/?watch=true&reverse=true", "GET /orders/?watch=true&after=a",
			"DELETE /orders/?all=true&reverse=true", "DELETE /orders/?all=true&after=a",
			"DELETE /orders/?prefix={&cursor=" + cursorAfter("b"),
		} {
			shop.expect(t, 400, "invalid_request", line, `""`)
		}
		transaction := func(rest string) string {
			return `{"tag":"a","writes":[{"table":"orders","key":"{a}","delete":true}` + rest + "]}"
		}
		for rest, code := range map[string]string{
			`,{"table":"orders","key":"{b}","value":""}`:            "cross_partition",
			`,{"table":"orders","key":"{a}2","value":1}`:            "invalid_value",
			`,{"table":"files","key":"{a}2","value":""}`:            "invalid_request",
			`,{"table":"orders","key":"{a}2"}`:                      "invalid_request",
			`,{"table":"orders","key":"{a}","value":""}`:            "invalid_request",
			`,{"table":"orders","key":"{a}2","value":"","ttl":"x"}`: "invalid_request",
			`],"condition":[`: "invalid_request",
			`],"conditions":[{"table":"orders","key":"{a}"}`:              "invalid_request",
			`],"conditions":[{"table":"orders","key":"{a}","revision":1}`: "invalid_request",
		} {
			shop.expect(t, 400, code, "POST /transactions", transaction(rest))
		}
		for _, condition := range []string{`"revision":"0"`, `"exists":false`} {
			body := transaction(`],"conditions":[{"table":"orders","key":"{a}",` + condition + "}")
			shop.expect(t, 412, "condition_failed", "POST /transactions", body)
		}
		ifExists := transaction(`],"conditions":[{"table":"orders","key":"{a}missing","exists":true}`)
		shop.expect(t, 412, "condition_failed", "POST /transactions", ifExists)
		shop.expect(t, 400, "Content-Type", "POST /transactions", transaction(""), "Content-Type: text/plain")
		shop.expect(t, 204, "", "DELETE /orders/{a}", "", `If-Match: "1", `+etag)
		shop.expect(t, 404, "not_found", "GET /orders/{a}", "")
	})
}

func TestServeHTTP_RepeatsIdempotentRequestsWithoutEffect(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		large := `"` + strings.Repeat("x", 2*protocol.MaxRememberedResultBytes) + `"`
		create := `{"tag":"a","conditions":[{"table":"orders","key":"{a}","exists":false}],
			"writes":[{"table":"orders","key":"{a}","value":"x"}]}`
		first := shop.do(t.Context(), "POST /transactions", create, "Idempotency-Key: k").Body.String()
		shop.expect(t, 200, first, "POST /transactions", create, "Idempotency-Key: k")
		shop.expect(t, 422, "idempotency_key_reused", "POST /transactions", `{"tag":"a"}`, "Idempotency-Key: k")
		for range 2 {
			shop.expect(t, 204, "", "PUT /orders/large", large, "Idempotency-Key: k", "If-None-Match: *")
		}
	})
}

func TestServeHTTP_WritesKeepWhatGetDoesNotShow(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		ctx := t.Context()
		// A newer program has stored a field that webCart lacks.
		type newerCart struct {
			Items  []string `json:"items"`
			Coupon string   `json:"coupon"`
		}
		newer := retyped[newerCart](t, shop.carts)
		expectTxnError(t, "Set", newer.Set(ctx, "{a}new", newerCart{Coupon: "kept"}, WithTTL(time.Hour)), nil)
		expectTxnError(t, "Set", shop.carts.Set(ctx, "{a}secret", webCart{Secret: "kept"}), nil)
		expectTxnError(t, "Set", shop.carts.Set(ctx, "{a}inf", webCart{Weight: math.Inf(1)}), nil)
		transaction := `{"tag":"a","writes":[{"table":"carts","key":%q,"value":{"items":["b"]}}]}`

		shop.expect(t, 500, "no_json", "PUT /carts/{a}secret", `{"items":["a"]}`)
		shop.expect(t, 500, "no_json", "POST /transactions", fmt.Sprintf(transaction, "{a}secret"))
		shop.expect(t, 500, "no_json", "GET /carts/{a}inf", "")
		shop.expect(t, 200, `"error":{"code":"no_json"`, "GET /carts/", "")
		shop.expect(t, 204, "", "PUT /carts/{a}new", `{"items":["a"]}`)
		shop.expect(t, 200, "revision", "POST /transactions", fmt.Sprintf(transaction, "{a}new"))
		if entry, err := newer.GetEntry(ctx, "{a}new"); fmt.Sprint(entry.Value) != "{[b] kept}" || entry.TTL == 0 {
			t.Errorf("the entry is %+v, %v; want the coupon and a TTL", entry, err)
		}

		shop.expect(t, 204, "", "PUT /files/%2Fa", `"AP8="`)
		shop.expect(t, 204, "", "PUT /files/%2Fa", `"AP8A"`)
		shop.expect(t, 200, `"key":"/a","value":"AP8A"`, "GET /files/", "")
	})
}

func TestServeHTTP_OnlyOneOfConcurrentConditionalPutsSucceeds(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		shop.expect(t, 204, "", "PUT /orders/a", `""`)
		etag := shop.expect(t, 200, "", "GET /orders/a", "").Get("ETag")
		statuses := make([]int, 20)
		var clients sync.WaitGroup
		for i := range statuses {
			clients.Go(func() { statuses[i] = shop.do(t.Context(), "PUT /orders/a", `"x"`, "If-Match: "+etag).Code })
		}
		clients.Wait()
		if strings.Count(fmt.Sprint(statuses), "412") != len(statuses)-1 {
			t.Errorf("the statuses are %v, want one success", statuses)
		}
	})
}

func TestServeHTTP_WatchOutlivesServerTimeoutsAndResumes(t *testing.T) {
	runLab(t, 1, true, declareWebShop, func(l *lab[webShop]) {
		t, ctx, shop := l.T, l.T.Context(), l.Running()[1].App
		host := l.Net.Host("10.0.1.1")
		listener, err := host.Listen("10.0.1.1:80")
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: shop, ReadTimeout: time.Second, WriteTimeout: time.Second}
		var serving sync.WaitGroup
		defer serving.Wait()
		defer server.Close()
		serving.Go(func() { _ = server.Serve(listener) })
		transport := &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return host.DialContext(ctx, address)
		}}

		// watch returns a function that reads up to the line with a prefix, and returns the rest of that line.
		watch := func(target, lastID string) (skipTo func(string) string, stop func()) {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
			request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://10.0.1.1"+target, nil)
			request.Header.Set("Last-Event-ID", lastID)
			response, err := transport.RoundTrip(request) //nolint:bodyclose // stop closes it
			if err != nil {
				t.Fatal(err)
			}
			lines := bufio.NewScanner(response.Body)
			return func(prefix string) string {
				for lines.Scan() {
					if rest, ok := strings.CutPrefix(lines.Text(), prefix); ok {
						return rest
					}
				}
				t.Fatalf("the stream ended before %q: %v", prefix, lines.Err())
				return ""
			}, func() { cancel(); _ = response.Body.Close() }
		}
		expectEvents := func(skipTo func(string) string, names ...string) {
			t.Helper()
			for _, want := range names {
				if got := skipTo("event: "); got != want {
					t.Errorf("got the event %s, want %s", got, want)
				}
			}
		}

		prefix, stop := watch("/orders/?watch=true&prefix=a", "")
		key, stopKey := watch("/orders/a1?watch=true", "")
		defer stopKey()
		expectEvents(prefix, "resync", "synced")
		expectEvents(key, "delete")
		for range 2 * tablehttp.EventWriteTimeout / tablehttp.HeartbeatInterval {
			prefix(": heartbeat")
		}
		shop.expect(t, 204, "", "PUT /orders/a1", `"x"`)
		expectEvents(key, "put")
		expectEvents(prefix, "put")
		id := prefix("id: ")
		stop()

		shop.expect(t, 204, "", "DELETE /orders/a1", "")
		prefix, stop = watch("/orders/?watch=true&prefix=a", id)
		defer stop()
		expectEvents(prefix, "delete")
		shop.expect(t, 204, "", "PUT /orders/a2?ttl=1s", `"x"`)
		expectEvents(prefix, "put", "expire")

		// A browser that reconnects during a listing repeats its URL, whose cursor must no longer apply.
		listing, stopListing := watch("/orders/?watch=true&prefix=a", "")
		resyncID := listing("id: ")
		stopListing()
		listing, stopListing = watch("/orders/?watch=true&prefix=a&cursor="+id, resyncID)
		defer stopListing()
		expectEvents(listing, "resync", "synced")
		shop.expect(t, 400, "invalid_request", "GET /orders/?watch=true&prefix=b&cursor="+id, "")
	})
}

// retyped returns a view of a node's table with another type, as a different release of the program has.
func retyped[V, Old any](t *testing.T, table *Table[Old]) *Table[V] {
	typed, err := validateTable[V](table.Name(), Options{})
	must(t, err)
	return newTable(table.raw, typed)
}
