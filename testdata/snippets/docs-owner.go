// This file declares the names that the snippets of docs/owner.md use without introducing them.
package snippets

import (
	"context"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

var (
	ck           *clusterkit.ClusterKit
	mux          *http.ServeMux
	handler      http.Handler
	sendInvoices func(ctx context.Context, epoch uint64) error
)
