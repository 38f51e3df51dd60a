package http

import (
	"context"
	"net/http"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
)

func (f *fakeNode) VerifyTables(_ context.Context, progress func(api.VerifyReport)) (api.VerifyReport, error) {
	progress(api.VerifyReport{Partitions: 1, Findings: []api.Finding{}})
	finding := api.Finding{Kind: api.FindingOutvoted, Node: "a", Detail: "differs", Repaired: true}
	return api.VerifyReport{Done: true, Partitions: 1, Finished: 1, Bytes: 9, Findings: []api.Finding{finding}}, nil
}

func TestVerify_StreamsReports(t *testing.T) {
	t.Parallel()
	h := newHandlerWithAccess(&recordingOperator{}, Access{Policy: rolePolicy()})
	w := do(h, http.MethodPost, "/verify", "", "Authorization", "Bearer ops")
	const want = `{"done":false,"partitions":1,"finished":0,"bytes":0,"findings":[]}
{"done":true,"partitions":1,"finished":1,"bytes":9,"findings":[{"kind":"outvoted","partition":0,"node":"a","detail":"differs","repaired":true}]}` + "\n"
	if w.Body.String() != want || !w.Flushed {
		t.Errorf("got %d %s (flushed: %v), want %s", w.Code, w.Body, w.Flushed, want)
	}
}
