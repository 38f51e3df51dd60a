package system

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Routed has no store. Its nodes respond on their KV ports with their ID, followed by the body of the request.
// /route?key=K runs on the primary of K. /proxy?to=ADDR and /pooled?to=ADDR run on the node with that KV address,
// behind an httputil.ReverseProxy. The second proxy reuses its copy buffers, as a route does.
var Routed = embedded(cluster.System{
	Name: "routed", Durability: "none",
	Serve: func(ctx context.Context) error { return serve(ctx, withoutStorage, declareRoutes) },
}, func(context.Context, *cluster.Cluster) (cluster.Client, error) {
	return nil, errors.New("the system routed stores no keys: use it only with the subcommand route")
})

// withoutStorage has the options of the systems that only route requests.
var withoutStorage = clusterkit.Options{Storage: clusterkit.StorageNone}

func declareRoutes(ck *clusterkit.ClusterKit) http.Handler {
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // The client detects a short body.
		w.Header().Set("Content-Type", "text/plain")
		_, _ = io.WriteString(w, ck.GetMyNodeID())
		_, _ = w.Write(body) //#nosec G705 -- the response is plain text
	})
	// The default transport keeps only two idle connections, which would slow the proxy down.
	transport := &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true}
	rewrite := func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme = "http"
		r.Out.URL.Host = r.In.URL.Query().Get("to")
		r.Out.URL.Path = "/echo"
	}
	mux := http.NewServeMux()
	mux.Handle("/echo", echo)
	mux.Handle("/route", ck.Route("echo", func(r *http.Request) string { return r.URL.Query().Get("key") }, echo))
	mux.Handle("/proxy", &httputil.ReverseProxy{Transport: transport, Rewrite: rewrite})
	mux.Handle("/pooled", &httputil.ReverseProxy{Transport: transport, Rewrite: rewrite, BufferPool: copyBuffers{}})
	return mux
}

// copyBuffer has the default size of httputil.ReverseProxy.
type copyBuffer [32 << 10]byte

var copyBufferPool = sync.Pool{New: func() any { return new(copyBuffer) }}

// copyBuffers implements httputil.BufferPool.
type copyBuffers struct{}

func (copyBuffers) Get() []byte  { return copyBufferPool.Get().(*copyBuffer)[:] }
func (copyBuffers) Put(b []byte) { copyBufferPool.Put((*copyBuffer)(b)) }
