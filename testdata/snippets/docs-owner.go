// This file declares the names that the snippets of docs/owner.md use without introducing them.
package snippets

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

var (
	ck                                *clusterkit.ClusterKit
	mux                               *http.ServeMux
	handler                           http.Handler
	loadSession, compress             func(http.Handler) http.Handler
	newChiRouter                      func() http.Handler
	gorillaVars                       func(*http.Request) map[string]string
	roomOf                            func(*http.Request) string
	options                           clusterkit.Options
	grpcServer                        http.Handler
	listener                          net.Listener
	keyOf                             func(*http.Request) string
	reports, longPolls, generatedText http.Handler
	billing                           func(context.Context, clusterkit.FencingToken) error
	sendInvoices                      func(ctx context.Context, epoch uint64) error
)
