// This file declares the names that the snippets of docs/owner.md use without introducing them.
package snippets

import (
	"context"
	"io"
	"net/http"
	"os"
	"os/signal"
	"syscall"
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
	server                            *http.Server
	partition                         *clusterkit.Partition
	compactUntilDone                  func(ctx context.Context, partition int, epoch uint64) error
	loadIndex                         func(ctx context.Context, epoch uint64) io.Closer
	keyOf                             func(*http.Request) string
	reports, longPolls, generatedText http.Handler
	billing                           func(context.Context, clusterkit.FencingToken) error
	sendInvoices                      func(ctx context.Context, epoch uint64) error
)
