package routetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/coder/websocket"
	"github.com/go-chi/chi/v5"
	"github.com/gorilla/mux"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

type text = wrapperspb.StringValue

// newService returns the handler inside the route.
func newService() http.Handler {
	calls := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(calls, health.NewServer())
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if action := actions[r.PathValue("action")]; action != nil {
			action(w, r)
		} else {
			calls.ServeHTTP(w, r)
		}
	})
}

// actions has a handler for each value of the path value "action".
var actions = map[string]http.HandlerFunc{
	"describe": describe,
	"page": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Control", "private")
		w.Header().Del("X-Frame-Options")
		w.Header().Add("Set-Cookie", "inner=2")
		fmt.Fprint(w, "<html>", strings.Repeat("text ", 20_000))
	},
	"file": func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "a.txt", time.Unix(1, 0), strings.NewReader(strings.Repeat("0123456789", 1000)))
	},
	"empty": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) },
	"untyped": func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Content-Type"] = nil
		w.Header().Set("Connection", "close")
		fmt.Fprint(w, "<html>")
	},
	"trailers": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Trailer", "Declared")
		fmt.Fprint(w, "text")
		w.(http.Flusher).Flush()
		w.Header().Set("Declared", "1")
		w.Header().Set(http.TrailerPrefix+"Undeclared", "2")
	},
	"wait": func(w http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
		http.Error(w, r.Context().Err().Error(), http.StatusTeapot)
	},
	"events": events,
	"endless": func(w http.ResponseWriter, r *http.Request) {
		for i := 0; i < 10_000 && r.Context().Err() == nil; i++ {
			fmt.Fprintf(w, "%0999d\n", i)
			time.Sleep(100 * time.Millisecond)
		}
	},
	"socket": func(w http.ResponseWriter, r *http.Request) {
		conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"chat"}})
		if err != nil {
			return
		}
		conn.SetReadLimit(-1)
		kind, message, _ := conn.Read(r.Context())
		_ = conn.Write(r.Context(), kind, append([]byte(r.PathValue("room")), message...))
		_ = conn.Close(websocket.StatusPolicyViolation, "enough")
	},
	"say": connect.NewUnaryHandler("/rooms/lobby/say",
		func(ctx context.Context, request *connect.Request[text]) (*connect.Response[text], error) {
			if request.Msg.Value == "" {
				return nil, connect.NewError(connect.CodeNotFound, errors.New("no text"))
			}
			response := connect.NewResponse(wrapperspb.String(request.Msg.Value + " in " + timeLeft(ctx)))
			response.Trailer().Set("Cost", "1")
			return response, nil
		}).ServeHTTP,
	"listen": connect.NewServerStreamHandler("/rooms/lobby/listen",
		func(_ context.Context, request *connect.Request[text], stream *connect.ServerStream[text]) error {
			_ = stream.Send(request.Msg)
			_ = stream.Send(request.Msg)
			return connect.NewError(connect.CodeAborted, errors.New("enough"))
		}).ServeHTTP,
	// These routers keep their parameters in the context, so they go inside the route.
	"chi": func(w http.ResponseWriter, r *http.Request) {
		router := chi.NewRouter()
		router.Route("/rooms/{name}", func(room chi.Router) {
			room.Get("/chi", func(w http.ResponseWriter, r *http.Request) {
				fmt.Fprint(w, "in ", chi.URLParam(r, "name"))
			})
		})
		router.ServeHTTP(w, r)
	},
	"gorilla": func(w http.ResponseWriter, r *http.Request) {
		router := mux.NewRouter()
		router.PathPrefix("/rooms/{name}").Subrouter().HandleFunc("/gorilla",
			func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "in ", mux.Vars(r)["name"]) })
		router.ServeHTTP(w, r)
	},
}

// #nosec G705 -- only the test reads the response
func describe(w http.ResponseWriter, r *http.Request) {
	ctx := r.Context()
	body, err := io.ReadAll(r.Body)
	fmt.Fprintln(w, r.Method, r.Proto, r.Host, r.URL, r.RequestURI, r.Pattern, r.Header, r.Trailer, r.Close, r.TLS)
	fmt.Fprintf(w, "length=%d %v body=%s %v\n", r.ContentLength, r.TransferEncoding, body, err)
	fmt.Fprintf(w, "room=%s tenant=%v chi=%q gorilla=%v left=%s\n",
		r.PathValue("room"), ctx.Value(tenantKey{}), chi.URLParam(r, "room"), mux.Vars(r), timeLeft(ctx))
	parent := trace.SpanFromContext(ctx)
	_, child := parent.TracerProvider().Tracer("test").Start(ctx, "child")
	defer child.End()
	fmt.Fprintf(w, "traced=%t child=%t %t baggage=%v\n",
		parent.SpanContext().IsValid(), child.IsRecording(), parent.IsRecording(), baggage.FromContext(ctx))
	if r.Header.Get("Traceparent") != "" {
		fmt.Fprintf(w, "trace=%s state=%s below the entry=%t\n", child.SpanContext().TraceID(),
			child.SpanContext().TraceState(), parent.SpanContext().SpanID().String() != clientSpan)
	}
}

func timeLeft(ctx context.Context) string {
	if deadline, ok := ctx.Deadline(); ok {
		return time.Until(deadline).Round(time.Second).String()
	}
	return "unlimited"
}

// events sends a stream that outlasts serverTimeout.
func events(w http.ResponseWriter, _ *http.Request) {
	controller := http.NewResponseController(w)
	w.Header().Set("Content-Type", "text/event-stream")
	for i := range 4 {
		fmt.Fprintf(w, "data: %d\n\n", i)
		_ = controller.Flush()
		time.Sleep(serverTimeout * 4 / 10)
	}
}
