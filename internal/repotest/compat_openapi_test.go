package repotest

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// endpointBreaks returns the endpoints of the last release's openapi.yaml that a node of this tree does not serve.
func endpointBreaks(t *testing.T, docs userDocs) []breakage {
	t.Helper()
	described := describedEndpoints(docs.openAPI)
	requireShown(t, len(described), "endpoints")
	var index struct{ Endpoints []string } // A node builds it from its routes.
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, func(node *clusterkit.ClusterKit) *replica.Table[string] {
			return replica.New[string](node, "kv", replica.Options{})
		})
		response := httptest.NewRecorder()
		c.Node(0).Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://localhost/", nil))
		if err := json.Unmarshal(response.Body.Bytes(), &index); err != nil || response.Code != http.StatusOK {
			t.Fatalf("GET / returned %d %s, error: %v", response.Code, response.Body, err)
		}
	})
	return missingEndpoints(described, append(index.Endpoints, "/"))
}

// describedEndpoints returns the operations of an OpenAPI document, such as "GET /nodes/{id}".
func describedEndpoints(openAPI string) (endpoints []string) {
	for _, key := range yamlKeys(openAPI) {
		if len(key) == 3 && key[0] == "paths" && slices.Contains(strings.Fields("get put post patch delete"), key[2]) {
			endpoints = append(endpoints, strings.ToUpper(key[2])+" "+key[1])
		}
	}
	return endpoints
}

// missingEndpoints ignores the names of wildcards. An endpoint without a method has GET.
func missingEndpoints(described, served []string) (breaks []breakage) {
	wildcard := regexp.MustCompile(`\{[^}]*\}`)
	pattern := func(endpoint string) string {
		return wildcard.ReplaceAllString(strings.TrimPrefix(endpoint, "GET "), "*")
	}
	for _, endpoint := range described {
		if !slices.ContainsFunc(served, func(s string) bool { return pattern(s) == pattern(endpoint) }) {
			breaks = append(breaks, broken(endpoint, "a node does not serve this endpoint"))
		}
	}
	return breaks
}

// describedObjects returns the objects of an OpenAPI document. Each has the name of its schema or its path.
func describedObjects(openAPI string) (objects []jsonObject) {
	indexes := make(map[string]int)
	for _, key := range yamlKeys(openAPI) {
		parent, field := key[:len(key)-1], key[len(key)-1]
		if len(parent) < 4 || parent[len(parent)-1] != "properties" {
			continue
		}
		id, name := strings.Join(parent, " "), key[1]
		if key[0] == "components" {
			name = key[2]
		}
		if _, ok := indexes[id]; !ok {
			indexes[id], objects = len(objects), append(objects, jsonObject{name: name})
		}
		objects[indexes[id]].keys = append(objects[indexes[id]].keys, field)
	}
	return objects
}

var (
	yamlBlockKey  = regexp.MustCompile(`^([ -]*)(?:([^\s{]\S*):(?: +|$))?(.*)`)
	yamlFlowToken = regexp.MustCompile(`"[^"]*"|'[^']*'|[\w$/]+: |[{}]`)
)

// yamlKeys returns the path of each key of a YAML document, without the indexes of lists. A map in braces must end on
// its line. That is enough for openapi.yaml, and keeps a YAML library out of go.mod.
func yamlKeys(document string) (keys [][]string) {
	var parents []string
	var indents []int
	for line := range strings.SplitSeq(document, "\n") {
		match := yamlBlockKey.FindStringSubmatch(line)
		indent, key, value := len(match[1]), match[2], match[3]
		if key == "" && !strings.HasPrefix(value, "{") {
			continue
		}
		depth, _ := slices.BinarySearch(indents, indent)
		parents, indents = parents[:depth], indents[:depth]
		if key != "" {
			parents, indents = append(parents, key), append(indents, indent)
			keys = append(keys, slices.Clone(parents))
		}
		if strings.HasPrefix(value, "{") || strings.HasPrefix(value, "[") {
			keys = append(keys, flowKeys(parents, value)...)
		}
	}
	return keys
}

// flowKeys returns the paths of the keys in a value such as {a: {b: 1}}.
func flowKeys(parents []string, value string) (keys [][]string) {
	var inner []string // the latest key of each open map
	for _, token := range yamlFlowToken.FindAllString(value, -1) {
		key, isKey := strings.CutSuffix(token, ": ")
		switch {
		case token == "{":
			inner = append(inner, "")
		case len(inner) == 0: // The line is prose.
		case token == "}":
			inner = inner[:len(inner)-1]
		case isKey:
			inner[len(inner)-1] = key
			keys = append(keys, slices.Concat(parents, inner))
		}
	}
	return keys
}

func TestCompat_ReadsOpenAPI(t *testing.T) {
	t.Parallel()
	const document = `paths:
  /nodes/{id}:
    description: >
      Prose, with
      get: nothing
    get:
      schema: {properties: {ttl: {description: "a: {"}, to: {items: {properties: {id: {}}}}}}
    post: {summary: Change it}
components:
  schemas:
    Table:
      allOf:
        - {properties: {name: {type: string}}}
        - type: object
          properties:
            keys: {type: integer}
`
	var got []string
	for _, object := range describedObjects(document) {
		got = append(got, object.name+" "+strings.Join(object.keys, ","))
	}
	if want := []string{"/nodes/{id} ttl,to", "/nodes/{id} id", "Table name,keys"}; !slices.Equal(got, want) {
		t.Errorf("got the objects %q, want %q", got, want)
	}
	served := []string{"/nodes/{node}", "POST /nodes/{node}/drain", "PUT /nodes/{node}"}
	expectBreaks(t, missingEndpoints(describedEndpoints(document), served), "POST /nodes/{id}")
}
