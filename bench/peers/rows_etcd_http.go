package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"net/http"
	"strings"

	"github.com/skshohagmiah/clusterkit/bench/scenario/rows"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// etcdGateway has the calls of etcd's JSON gateway.
type etcdGateway struct {
	rows.Row
	web rows.Web
}

func (g etcdGateway) calls() rows.Calls {
	return rows.Calls{
		Get: g.get, GetMany: g.getMany, SetMany: g.setMany, Transact: g.transact, Watch: g.watch,
		Set: func(ctx context.Context, key string, v rows.Value) error {
			return g.send(ctx, post("/v3/kv/put", putJSON(key, v)))
		},
		Scan: func(ctx context.Context, prefix string) (int, error) {
			return g.count(ctx, post("/v3/kv/range", prefixJSON(prefix)))
		},
		DeletePrefix: func(ctx context.Context, prefix string) error {
			return g.send(ctx, post("/v3/kv/deleterange", prefixJSON(prefix)))
		},
		Status: func(ctx context.Context) error { return g.send(ctx, post("/v3/maintenance/status", "{}")) },
		Metrics: func(ctx context.Context) error {
			return g.send(ctx, rows.Request{Method: http.MethodGet, Port: cluster.KV, Path: "/metrics"})
		},
	}
}

func post(path, body string) rows.Request {
	return rows.Request{Method: http.MethodPost, Port: cluster.KV, Path: path, Body: body}
}

func toBase64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

func keyJSON(key string) string { return `{"key":"` + toBase64(key) + `"}` }

// prefixJSON selects the keys with a prefix. Only digits follow the prefixes of the rows.
func prefixJSON(prefix string) string {
	return `{"key":"` + toBase64(prefix) + `","range_end":"` + toBase64(prefix+"~") + `"}`
}

func putJSON(key string, v rows.Value) string {
	return `{"key":"` + toBase64(key) + `","value":"` + toBase64(v.Text) + `"}`
}

// transaction returns a request with one operation for each key. The condition may be empty.
func transaction(condition string, keys []string, operation func(key string) string) rows.Request {
	operations := make([]string, len(keys))
	for i, key := range keys {
		operations[i] = operation(key)
	}
	return post("/v3/kv/txn", `{"compare":[`+condition+`],"success":[`+strings.Join(operations, ",")+`]}`)
}

func (g etcdGateway) send(ctx context.Context, request rows.Request) error {
	_, err := g.web.Send(ctx, request)
	return err
}

// count returns the number of pairs in the response.
func (g etcdGateway) count(ctx context.Context, request rows.Request) (int, error) {
	var response bytes.Buffer
	if err := g.web.Fetch(ctx, request, &response); err != nil {
		return 0, err
	}
	found := bytes.Count(response.Bytes(), []byte(`{"key":`))
	return found, g.CheckLength(response.Len(), found)
}

func (g etcdGateway) get(ctx context.Context, key string) error {
	length, err := g.web.Send(ctx, post("/v3/kv/range", keyJSON(key)))
	if err != nil {
		return err
	}
	return g.CheckLength(length, 1)
}

func (g etcdGateway) getMany(ctx context.Context, keys []string) (int, error) {
	get := func(key string) string { return `{"request_range":` + keyJSON(key) + `}` }
	return g.count(ctx, transaction("", keys, get))
}

func (g etcdGateway) setMany(ctx context.Context, keys []string, next func() rows.Value) error {
	put := func(key string) string { return `{"request_put":` + putJSON(key, next()) + `}` }
	return inTransactions(ctx, keys, func(ctx context.Context, keys []string) error {
		return g.send(ctx, transaction("", keys, put))
	})
}

func (g etcdGateway) transact(ctx context.Context, tag string, keys []string, v rows.Value) error {
	isAbsent := `{"key":"` + toBase64(tag+"/closed") + `","target":"CREATE","create_revision":"0"}`
	put := func(key string) string { return `{"request_put":` + putJSON(key, v) + `}` }
	var response bytes.Buffer
	err := g.web.Fetch(ctx, transaction(isAbsent, keys, put), &response)
	if err == nil && !bytes.Contains(response.Bytes(), []byte(`"succeeded"`)) { // The gateway omits false.
		return errConditionFailed
	}
	return err
}

func (g etcdGateway) watch(ctx context.Context, prefix string, ready, changed func()) error {
	return g.web.Stream(ctx, post("/v3/watch", `{"create_request":`+prefixJSON(prefix)+`}`), func(line []byte) {
		ready()
		for range bytes.Count(line, []byte(`"kv":`)) {
			changed()
		}
	})
}
