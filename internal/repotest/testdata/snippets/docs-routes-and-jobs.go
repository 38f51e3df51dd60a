// This file declares the names that the snippets of docs/routes-and-jobs.md use without introducing them.
package snippets

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
)

var (
	ck                                   *clusterkit.ClusterKit
	options                              clusterkit.Options
	token                                clusterkit.FencingToken
	tx                                   *sql.Tx
	mux                                  *http.ServeMux
	handler, reports, longPolls, exports http.Handler
	loadSession                          func(http.Handler) http.Handler
	roomOf, keyOf                        func(*http.Request) string
	sendDueInvoices                      func(ctx context.Context, epoch uint64) error
)

var errTakenOver error

var room struct {
	Epoch     uint64
	Points    int
	load      func(ctx context.Context, epoch uint64) error
	save      func(context.Context) error
	saveLater func(clusterkit.FencingToken) bool
}
