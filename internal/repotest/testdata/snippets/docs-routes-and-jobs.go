// This file declares the names that the snippets of docs/routes-and-jobs.md use without introducing them.
package snippets

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/workload"
)

var (
	ck              *clusterkit.ClusterKit
	token           clusterkit.FencingToken
	mux             *http.ServeMux
	handler         http.Handler
	loadSession     func(http.Handler) http.Handler
	roomOf          func(*http.Request) string
	sendDueInvoices func(ctx context.Context, epoch uint64) error
)

var errTakenOver error

var room struct {
	Epoch     uint64
	Points    int
	load      func(ctx context.Context, epoch uint64) error
	save      func(context.Context) error
	saveLater func(clusterkit.FencingToken) bool
}
