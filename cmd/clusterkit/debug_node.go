package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

const (
	topologyFile   = "topology.json"
	metricsFile    = "metrics.txt"
	optionsFile    = "options.json"
	goroutinesFile = "goroutines.txt"
	// allFiles stands for every file of a node in debugNode.missing.
	allFiles = "everything"
)

// debugDocuments has the endpoint of each file that is a redacted response. It omits /timeline, whose texts quote
// notes and errors.
var debugDocuments = map[string]string{
	"status.json": "status", topologyFile: "cluster", "partitions.json": "partitions", "settings.json": "settings",
	// A node serves these even without a topology.
	"failovers.json": "failovers", "health.json": "health/detailed", "consensus.json": "consensus/stats",
}

var errOtherNode = errors.New("another node responds at this address: use each node's own, and no load balancer")

// debugNode is one node that debug asks, and what it has returned.
type debugNode struct {
	client apiClient
	// clusterID is set for an address from the topology. timeout limits all requests together.
	clusterID string
	timeout   time.Duration
	// id is "" for an address from the command line, until the node has responded.
	id string
	// whyNoToken is set if the user has a token, but client does not.
	whyNoToken string
	// cluster has the ID and the members in the node's topology, if it has one.
	cluster api.ClusterDocument

	mu      sync.Mutex // guards the maps during collect
	files   map[string][]byte
	missing map[string]error // by file name
}

// collect fetches the node's files. It sends the requests together, so that one endpoint that hangs costs no other.
func (n *debugNode) collect(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	n.timeout = timeout
	n.files, n.missing = map[string][]byte{}, map[string]error{}
	if err := n.identify(ctx); err != nil {
		n.missing[allFiles] = err
		return
	}
	var requests sync.WaitGroup
	for file := range debugDocuments {
		requests.Go(func() {
			content, err := n.fetchDocument(ctx, file)
			n.record(file, content, err)
		})
	}
	requests.Go(func() {
		content, err := n.fetchMetrics(ctx)
		n.record(metricsFile, content, err)
	})
	options, goroutines, err := n.fetchProcess(ctx)
	n.record(optionsFile, options, err)
	n.record(goroutinesFile, goroutines, err)
	requests.Wait()
	if slices.Contains(slices.Collect(maps.Values(n.missing)), errOtherNode) {
		n.files, n.missing = nil, map[string]error{allFiles: errOtherNode} // Not every file names its node.
	}
}

// connect returns a client of the node that has the credentials of flags.
func (n *debugNode) connect(flags apiClient) adminclient.Client {
	client := flags.connect()
	client.ClusterID, client.HeaderTimeout = n.clusterID, n.timeout
	return client
}

func (n *debugNode) record(file string, content []byte, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err != nil {
		n.missing[file] = err
		return
	}
	n.files[file] = content
}

// identify learns or checks the node's ID. Another server may have inherited the address of a dead member, so an
// address from the topology gets no token before it has passed.
func (n *debugNode) identify(ctx context.Context) (err error) {
	if n.id == "" {
		n.id, err = getNodeID(ctx, n.connect(n.client))
		return err
	}
	var identity struct {
		Match *bool `json:"match"`
	}
	query := url.Values{"cluster": {n.clusterID}, "node": {n.id}}
	if err := n.connect(n.client.withoutToken()).GetUntilDone(ctx, "identity", query, &identity); err != nil {
		return err
	}
	if identity.Match == nil {
		return n.client.unexpectedJSON("identity")
	}
	if !*identity.Match {
		return errOtherNode
	}
	return nil
}

// getNodeID returns the ID of the node at --addr.
func getNodeID(ctx context.Context, client adminclient.Client) (string, error) {
	// /health withholds the ID from a client that may not read. The second path then asks for the user's credentials.
	for _, path := range []string{"health", "health/detailed"} {
		var health struct {
			NodeID string `json:"node_id"`
		}
		if err := client.GetUntilDone(ctx, path, nil, &health); err != nil || health.NodeID != "" {
			return health.NodeID, err
		}
	}
	return "", adminclient.NotAPIError(client.Addr.Base.JoinPath("health"), adminclient.UnexpectedJSON)
}

// fetchDocument returns one of debugDocuments.
func (n *debugNode) fetchDocument(ctx context.Context, file string) ([]byte, error) {
	var body json.RawMessage
	if err := n.connect(n.client).GetUntilDone(ctx, debugDocuments[file], nil, &body); err != nil {
		return nil, err
	}
	var document map[string]any
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.UseNumber() // A float64 would round large indexes.
	if err := decoder.Decode(&document); err != nil {
		return nil, err
	}
	if id, ok := document["node_id"].(string); ok && id != n.id {
		return nil, errOtherNode
	}
	if file == topologyFile {
		var topology api.Document
		if err := json.Unmarshal(body, &topology); err != nil {
			return nil, err
		}
		n.cluster = api.ClusterDocument{ID: topology.Cluster.ID, Nodes: topology.Cluster.Nodes}
	}
	redactJSON(document)
	return formatJSON(document)
}

func (n *debugNode) fetchMetrics(ctx context.Context) ([]byte, error) {
	resp, err := n.connect(n.client).Open(ctx, "metrics", nil)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, adminclient.MaxResponseBytes))
	if err != nil {
		return nil, fmt.Errorf("read the metrics: %w", err)
	}
	metrics := redactMetrics(string(body))
	if metrics == "" || len(body) == adminclient.MaxResponseBytes {
		return nil, adminclient.NotAPIError(resp.Request.URL, "other metrics")
	}
	return []byte(textcheck.EscapeLines(metrics)), nil
}

// fetchProcess returns the options and the goroutines. The node itself keeps secrets and data out of these, because an
// operator's role may have no right to them.
func (n *debugNode) fetchProcess(ctx context.Context) (options, goroutines []byte, err error) {
	var process struct {
		NodeID     string          `json:"node_id"`
		Options    json.RawMessage `json:"options"`
		Goroutines string          `json:"goroutines"`
	}
	if err := n.connect(n.client).GetUntilDone(ctx, "debug/clusterkit", nil, &process); err != nil {
		return nil, nil, err
	}
	if process.NodeID != n.id {
		return nil, nil, errOtherNode
	}
	options, err = formatJSON(process.Options)
	return options, []byte(textcheck.EscapeLines(process.Goroutines)), err
}

// formatJSON returns what printJSON prints.
func formatJSON(v any) ([]byte, error) {
	var text bytes.Buffer
	err := printJSON(&text, v)
	return text.Bytes(), err
}

// printOutcome tells the user what is missing, with one line for each distinct error.
func (n *debugNode) printOutcome(out io.Writer) {
	host := n.client.Addr.Base.Host
	name := cmp.Or(n.id, host)
	if len(n.missing) == 0 {
		safePrintf(out, "%s: complete\n", name)
	}
	filesByError := map[string][]string{}
	for _, file := range slices.Sorted(maps.Keys(n.missing)) {
		err := n.missing[file]
		text := err.Error()
		if unreachable, ok := errors.AsType[*adminclient.UnreachableError](err); ok {
			text = fmt.Sprintf("no response from %s (%v)", host, unreachable.Cause) // --addr is not at fault.
		} else if n.whyNoToken != "" && adminclient.HasCode(err, "unauthorized") {
			text = "it got no token, because " + n.whyNoToken + ": add --nodes " + host
		}
		filesByError[text] = append(filesByError[text], file)
	}
	for _, text := range slices.Sorted(maps.Keys(filesByError)) {
		safePrintf(out, "%s: lacks %s: %s\n", name, strings.Join(filesByError[text], ", "), text)
	}
}
