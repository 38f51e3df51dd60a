package rows

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// tableHTTP has the Calls of a table over HTTP. The keys of the rows need no escapes.
type tableHTTP struct {
	Row
	web   Web
	table string
}

func (t tableHTTP) calls() Calls {
	fetch := func(path string) func(context.Context) error {
		return func(ctx context.Context) error { return t.send(ctx, Request{Method: http.MethodGet, Path: path}) }
	}
	return Calls{
		Get: t.get, Set: t.set, GetMany: t.getMany, SetMany: t.setMany, Scan: t.scan, DeletePrefix: t.deletePrefix,
		Transact: t.transact, Watch: t.watch, Status: fetch("/status"), Metrics: fetch("/metrics"),
	}
}

func (t tableHTTP) request(method, query, body string) Request {
	return Request{Method: method, Port: cluster.HTTP, Path: "/tables/" + t.table + "/keys?" + query, Body: body}
}

func (t tableHTTP) send(ctx context.Context, request Request) error {
	_, err := t.web.Send(ctx, request)
	return err
}

func (t tableHTTP) get(ctx context.Context, key string) error {
	length, err := t.web.Send(ctx, t.request(http.MethodGet, "key="+key, ""))
	if err != nil {
		return err
	}
	return t.CheckLength(length, 1)
}

func (t tableHTTP) set(ctx context.Context, key string, v Value) error {
	return t.send(ctx, t.request(http.MethodPut, "key="+key, v.JSON()))
}

func (t tableHTTP) getMany(ctx context.Context, keys []string) (int, error) {
	if len(keys) == 1 { // The response for one key is its value alone.
		return 1, t.get(ctx, keys[0])
	}
	var response bytes.Buffer
	request := t.request(http.MethodGet, "key="+strings.Join(keys, "&key="), "")
	if err := t.web.Fetch(ctx, request, &response); err != nil {
		return 0, err
	}
	found := bytes.Count(response.Bytes(), []byte(`"value":`)) // The result of an absent key has none.
	return found, t.CheckLength(response.Len(), found)
}

func (t tableHTTP) setMany(ctx context.Context, keys []string, next func() Value) error {
	members := make([]string, len(keys))
	for i, key := range keys {
		members[i] = `"` + key + `":` + next().JSON()
	}
	return t.send(ctx, t.request(http.MethodPut, "", "{"+strings.Join(members, ",")+"}"))
}

func (t tableHTTP) scan(ctx context.Context, prefix string) (found int, _ error) {
	const maxCursorBytes = 200 // The cursor ends the page.
	var page bytes.Buffer
	for cursor, length := "", 0; ; {
		request := t.request(http.MethodGet, "limit=10000&prefix="+prefix+cursor, "")
		if err := t.web.Fetch(ctx, request, &page); err != nil {
			return 0, err
		}
		found += bytes.Count(page.Bytes(), []byte(`{"key":`))
		length += page.Len()
		_, rest, hasMore := bytes.Cut(page.Bytes()[max(0, page.Len()-maxCursorBytes):], []byte(`"cursor":"`))
		if !hasMore {
			return found, t.CheckLength(length, found)
		}
		next, _, _ := bytes.Cut(rest, []byte(`"`))
		cursor = "&cursor=" + string(next)
	}
}

func (t tableHTTP) deletePrefix(ctx context.Context, prefix string) error {
	return t.send(ctx, t.request(http.MethodDelete, "prefix="+prefix, ""))
}

func (t tableHTTP) transact(ctx context.Context, tag string, keys []string, v Value) error {
	writes := make([]string, len(keys))
	for i, key := range keys {
		writes[i] = fmt.Sprintf(`{"table":%q,"key":%q,"value":%s}`, t.table, key, v.JSON())
	}
	condition := fmt.Sprintf(`{"table":%q,"key":"{%s}/closed","exists":false}`, t.table, tag)
	body := fmt.Sprintf(`{"tag":%q,"conditions":[%s],"writes":[%s]}`, tag, condition, strings.Join(writes, ","))
	return t.send(ctx, Request{Method: http.MethodPost, Port: cluster.KV, Path: transactionPath, Body: body})
}

func (t tableHTTP) watch(ctx context.Context, prefix string, ready, changed func()) error {
	return t.web.Stream(ctx, t.request(http.MethodGet, "watch=true&prefix="+prefix, ""), func(line []byte) {
		switch string(line) {
		case "event: synced":
			ready()
		case "event: put":
			changed()
		}
	})
}
