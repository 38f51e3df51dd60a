package interop

import (
	"net/http"
	"testing"

	"github.com/go-chi/chi/v5"
	"github.com/gorilla/mux"

	"github.com/skshohagmiah/clusterkit/examples/internal/routetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// The test for gin is in a module of its own, because gin takes long to compile.
func TestRouters_OwnerAndOtherNodeRespondAlike(t *testing.T) {
	routers := map[string]routetest.Router{
		"ServeMux": func(route http.Handler) http.Handler {
			router := http.NewServeMux()
			router.Handle("/rooms/{room}/{action}", route)
			router.Handle("/grpc.health.v1.Health/", route)
			return router
		},
		"chi": func(route http.Handler) http.Handler {
			router := chi.NewRouter()
			router.Route("/rooms/{room:[a-z]+}", func(room chi.Router) { room.Handle("/{action}", route) })
			router.Handle("/grpc.health.v1.Health/*", route)
			return recoverAll(router)
		},
		"gorilla": func(route http.Handler) http.Handler {
			router := mux.NewRouter()
			router.Use(func(next http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					r.Pattern, _ = mux.CurrentRoute(r).GetPathTemplate()
					for name, value := range mux.Vars(r) {
						r.SetPathValue(name, value)
					}
					next.ServeHTTP(w, r)
				})
			})
			router.Handle("/rooms/{room}/{action}", route)
			router.PathPrefix("/grpc.health.v1.Health/").Handler(route)
			return router
		},
	}
	for name, router := range routers {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { routetest.Compare(t, router) })
		})
	}
}

// recoverAll recovers from every panic, including http.ErrAbortHandler.
func recoverAll(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if recover() != nil {
				http.Error(w, "recovered", http.StatusInternalServerError)
			}
		}()
		next.ServeHTTP(w, r)
	})
}
