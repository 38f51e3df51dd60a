package replica

import (
	"encoding/base64"
	"encoding/json"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

func TestServeKeys_ServesTablesOnTheNodeAPI(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) webShop {
		shop := declareWebShop(node)
		api := node.Handler()
		shop.HandleFunc("/tables/", func(w http.ResponseWriter, r *http.Request) {
			r.Host = "localhost"
			api.ServeHTTP(w, r)
		})
		return shop
	}
	runLab(t, 1, true, declare, func(l *lab[webShop]) {
		t, shop := l.T, l.Running()[1].App
		shop.expect(t, 204, "", "PUT /tables/orders/keys?key=a/../%FF", `"placed"`)
		header := shop.expect(t, 200, `"placed"`, "GET /tables/orders/keys?key=a/../%FF", "")
		if got := header.Get("Value-Type"); got != "string" {
			t.Errorf("got Value-Type %q, want string", got)
		}
		shop.expect(t, 200, `"key_base64":"YS8uLi//"`, "GET /tables/orders/keys?prefix=a", "")
		shop.expect(t, 400, `{"error":{"code":"invalid_value"`, "PUT /tables/carts/keys?key=a", `{"itmes":[]}`)
		shop.expect(t, 400, "a key is empty", "DELETE /tables/carts/keys?key=&all=true", "")
		shop.expect(t, 404, "has no table", "GET /tables/nothing/keys?key=a", "")

		// Only the node's API may show the fields that JSON omits.
		if err := shop.carts.Set(t.Context(), "odd", webCart{Weight: math.NaN(), Secret: "hidden"}); err != nil {
			t.Fatal(err)
		}
		shop.expect(t, 200, `\"secret\": \"hidden\", \"weight\": NaN`, "GET /tables/carts/keys?key=odd&entry=true", "")
		shop.expect(t, 200, `{"key":"odd","revision"`, "GET /carts/odd?entry=true", "")
	})
}

func TestServeHTTP_DeletesAPrefixInPages(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		for _, key := range []string{"a1", "a2", "a3", "b"} {
			shop.expect(t, 204, "", "PUT /orders/"+key, `"placed"`)
		}
		shop.expect(t, 200, `{"cursor":"`+cursorAfter("a2")+`","deleted":2}`, "DELETE /orders/?prefix=a&limit=2", "")
		shop.expect(t, 204, "", "PUT /orders/a1", `"again"`)
		shop.expect(t, 200, `{"deleted":1}`, "DELETE /orders/?prefix=a&limit=2&cursor="+cursorAfter("a2"), "")
		shop.expect(t, 200, `"again"`, "GET /orders/a1", "")
		shop.expect(t, 200, `"placed"`, "GET /orders/b", "")
	})
}

func TestServeHTTP_ListsPagesInBothOrders(t *testing.T) {
	runWebShop(t, func(t *testing.T, shop webShop) {
		for _, key := range []string{"a", "b1", "b2", "b3", "b4", "b5", "c"} {
			shop.expect(t, 204, "", "PUT /orders/"+key, `"placed"`)
		}
		for query, want := range map[string]string{
			"after=":                "b1 b2 | b3 b4 | b5",
			"after=b2":              "b3 b4 | b5",
			"reverse=true":          "b5 b4 | b3 b2 | b1",
			"reverse=true&after=":   "b5 b4 | b3 b2 | b1",
			"reverse=true&after=b5": "b4 b3 | b2 b1",
		} {
			if got := listPages(t, shop, "/orders/?prefix=b&limit=2&"+query); got != want {
				t.Errorf("%s: got the pages %q, want %q", query, got, want)
			}
		}
	})
}

// listPages follows the cursors of a listing for at most ten pages, and returns their keys.
func listPages(t *testing.T, handler http.Handler, target string) string {
	var words []string
	cursor := ""
	for range 10 {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequest(http.MethodGet, target+"&cursor="+cursor, nil))
		var page struct {
			Entries []struct{ Key string }
			Cursor  string
		}
		must(t, json.Unmarshal(response.Body.Bytes(), &page))
		for _, entry := range page.Entries {
			words = append(words, entry.Key)
		}
		if cursor = page.Cursor; cursor == "" {
			break
		}
		words = append(words, "|")
	}
	return strings.Join(words, " ")
}

// cursorAfter returns the cursor of the page that follows a key.
func cursorAfter(key string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(key + "\x00"))
}
