package backup

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
)

// startNode returns a client of a server that responds with JSON.
func startNode(t *testing.T, serve http.HandlerFunc) *adminclient.Batch {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		serve(w, r)
	}))
	t.Cleanup(server.Close)
	client := &adminclient.Batch{Client: adminclient.Client{Dial: new(net.Dialer).DialContext}}
	if err := client.Addr.UnmarshalText([]byte(server.URL)); err != nil {
		t.Fatal(err)
	}
	return client
}

func TestExportTables_FollowsOnlyTheCursorsOfWholePages(t *testing.T) {
	data := func(cursor string) string {
		return fmt.Sprintf(`{"at":%q,"rest":%q}`, cursor, strings.Repeat(cursor, pageStartBytes))
	}
	pages := map[string]string{
		"a":    `{"store":"s","next":"b","data":` + data("a") + "}\n",
		"b":    `{"store":"s","next":"c","data":` + data("b") + "}",
		"c":    `{"store":"s","data":` + data("c") + `,"next":"d"}`,
		"d":    `{"store":"s","next":"e","data":` + data("d") + "}",
		"e":    `{"store":"s","data":` + data("e") + "}",
		"lost": `{"store":"s","data":` + data("lost") + "}",
	}
	var breakOff sync.Once
	askedAhead := make(chan struct{})
	x := exporter{client: startNode(t, func(w http.ResponseWriter, r *http.Request) {
		var request struct{ From string }
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			t.Error(err)
		}
		page, isWhole := pages[request.From], true
		if request.From == "lost" {
			close(askedAhead)
		} else if request.From == "b" {
			breakOff.Do(func() { page, isWhole = `{"store":"s","next":"lost","data":`+data("broken"), false })
		}
		if !isWhole {
			w.Header().Set("Content-Length", strconv.Itoa(len(page)+1))
			_, _ = fmt.Fprint(w, page)
			_ = http.NewResponseController(w).Flush()
			select {
			case <-askedAhead:
			case <-r.Context().Done():
				t.Error("the command has not asked for the next page while this one was arriving")
			}
			return
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(page)))
		_, _ = fmt.Fprint(w, page)
	})}
	var got []string
	last, err := x.exportTables(t.Context(), exportPage{Next: "a"}, func(chunk Chunk) error {
		got = append(got, string(chunk.Data))
		return nil
	})
	want := []string{data("a"), data("b"), data("c"), data("d"), data("e")}
	if err != nil || !slices.Equal(got, want) || string(last.Data) != data("e") {
		t.Errorf("got %.12q, %v; want %.12q", got, err, want)
	}
}
