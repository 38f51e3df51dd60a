package clusterkit_test

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/skshohagmiah/clusterkit"
)

func ExampleClusterKit_Authenticate() {
	const token = "read-this-token-from-a-secret"
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080",
		Security: clusterkit.Security{
			Roles: []clusterkit.ClientRole{{
				Name: "acme", Tokens: []string{token},
				Grants: []clusterkit.Grant{{Table: "files", Prefix: "acme/"}},
			}},
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	// A handler that uses tables needs no check of its own. It only passes r.Context() to them.
	handler := ck.Authenticate(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key := strings.TrimPrefix(r.URL.Path, "/")
		if err := clusterkit.CheckAccess(r.Context(), "files", key, r.Method != http.MethodGet); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
		}
	}))

	for _, line := range []string{"GET /acme/logo", "PUT /acme/logo", "GET /other/logo"} {
		method, path, _ := strings.Cut(line, " ")
		request, response := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
		request.Header.Set("Authorization", "Bearer "+token)
		handler.ServeHTTP(response, request)
		fmt.Println(line, response.Code)
	}
	// Output:
	// GET /acme/logo 200
	// PUT /acme/logo 403
	// GET /other/logo 403
}
