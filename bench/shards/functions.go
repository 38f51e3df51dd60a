package main

import (
	"bufio"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"

	"github.com/skshohagmiah/clusterkit"
	load "github.com/skshohagmiah/clusterkit/internal/lab/workload"
	"github.com/skshohagmiah/clusterkit/workload"
)

// ingester is the version with a function, a query and a state. Besides the requests of both versions, it serves
// POST /calls/function and POST /calls/route, which time single calls, and POST /touch, which times moves.
type ingester struct {
	ck    *clusterkit.ClusterKit
	state *workload.State[sums]
	add   *workload.Func[sample, struct{}]
	sum   *workload.Query[struct{}, int64]
	// route does the work of add, for comparison.
	route http.Handler
}

func declareFunctions(ck *clusterkit.ClusterKit, mux *http.ServeMux) error {
	in := &ingester{ck: ck}
	in.state = workload.NewState(ck, "sums", workload.StateOptions[sums]{
		New: func() sums { return make(sums) }, Save: sums.save, Load: loadSums,
	})
	in.add = workload.NewFunc(ck, "add", func(s sample) string { return s.Series },
		func(ctx context.Context, _ clusterkit.FencingToken, s sample) (struct{}, error) {
			return struct{}{}, in.apply(ctx, s)
		})
	in.sum = workload.NewQuery(ck, "sum", in.sumPartition)
	in.route = workload.Route(ck, "add-by-route", func(r *http.Request) string { return r.URL.Query().Get("series") },
		http.HandlerFunc(in.serveAdd))

	mux.Handle("POST /push", respond(in.push))
	mux.Handle("GET /total", respond(in.total))
	mux.Handle("POST /calls/function", in.timeCalls(func(ctx context.Context, series string) error {
		_, err := in.add.Call(ctx, sample{series, 1})
		return err
	}))
	mux.Handle("POST /calls/route", in.timeCalls(func(ctx context.Context, series string) error {
		_, err := callRoute(ctx, in.route, http.MethodPost, "value=1&series="+url.QueryEscape(series), "")
		return err
	}))
	declareTimedState(ck, mux)
	return nil
}

func (in *ingester) apply(ctx context.Context, s sample) error {
	return in.state.Update(ctx, func(state sums) error {
		state[s.Series] += s.Value
		return nil
	})
}

func (in *ingester) serveAdd(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	value, err := strconv.ParseInt(query.Get("value"), 10, 64)
	if err == nil {
		err = in.apply(r.Context(), sample{query.Get("series"), value})
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (in *ingester) sumPartition(ctx context.Context, _ clusterkit.FencingToken, _ struct{}) (total int64, _ error) {
	err := in.state.View(ctx, func(state sums) error {
		total = state.total()
		return nil
	})
	return total, err
}

func (in *ingester) push(r *http.Request) (struct{}, error) {
	var samples []sample
	for lines := bufio.NewScanner(r.Body); lines.Scan(); {
		samples = append(samples, parseSample(lines.Text()))
	}
	for _, result := range in.add.CallMany(r.Context(), samples) {
		if result.Err != nil {
			return struct{}{}, result.Err
		}
	}
	return struct{}{}, nil
}

func (in *ingester) total(r *http.Request) (total int64, _ error) {
	parts, err := in.sum.AskAll(r.Context(), struct{}{})
	for _, part := range parts {
		total += part
	}
	return total, err
}

// timeCalls returns a handler that runs the request's load.Calls inside this node, on series that other nodes own.
func (in *ingester) timeCalls(call func(ctx context.Context, series string) error) http.Handler {
	return respond(func(r *http.Request) (load.Summary, error) {
		var calls load.Calls
		if err := json.NewDecoder(r.Body).Decode(&calls); err != nil {
			return load.Summary{}, err
		}
		var remote []string
		for _, series := range calls.Keys {
			p, err := in.ck.GetPartition(series)
			if err != nil {
				return load.Summary{}, err
			}
			if !in.ck.IsPrimary(p) {
				remote = append(remote, series)
			}
		}
		calls.Keys = remote
		return calls.Run(r.Context(), call)
	})
}
