package system

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// FeaturesProgram is the directory of the program that uses every feature. It runs a node, or with ClientOfVariable a
// Go client. Both let a FeatureClient call their features.
const FeaturesProgram = "bench/system/features"

// The environment variables of FeaturesProgram.
const (
	// ClientOfVariable has the nodes' HTTP addresses, separated by commas.
	ClientOfVariable = "CLIENT_OF"
	// SharedDirVariable names a directory that all processes share. It stands for the systems outside the cluster.
	SharedDirVariable = "SHARED_DIR"
)

// A Feature is one use of the library in FeaturesProgram. Each reads and writes the values of keys.
type Feature string

// Nodes and clients have these features.
const (
	// FeatureTable is a table. Only this feature has transactions and watches.
	FeatureTable Feature = "table"
	// FeatureShortTTL and FeatureLongTTL write to that table with a TTL of a second, and of a day.
	FeatureShortTTL Feature = "short-ttl"
	FeatureLongTTL  Feature = "long-ttl"
	// FeatureMethod and FeatureMachine append to a value, so a write shows if it takes effect twice.
	FeatureMethod  Feature = "method"
	FeatureMachine Feature = "machine"
	// FeatureLock holds the key's lock briefly in each write, and records that as a check.Holding.
	FeatureLock Feature = "lock"
)

// Only nodes have these features.
const (
	// FeatureRoute appends to a value in the handler of a route.
	FeatureRoute Feature = "route"
	// FeatureStore is a database behind package store, and FeatureHooks a map that replicates itself with the hooks.
	FeatureStore Feature = "store"
	FeatureHooks Feature = "hooks"
	// FeatureCache writes to the source of a cache, and invalidates the key. It reads the cached value, which is
	// followed by a space and a word that identifies the load.
	FeatureCache Feature = "cache"
	// FeatureCustomData reads the node's own copy of the custom data.
	FeatureCustomData Feature = "custom-data"
)

// EveryFeature returns a system whose nodes run a build of FeaturesProgram. Its Spec must set SharedDirVariable.
func EveryFeature(program string) cluster.System {
	return cluster.System{
		Name: "every-feature", Durability: Table.Durability,
		Start: func(ctx context.Context, spec cluster.Spec) (cluster.Deployment, error) {
			return start(ctx, program, spec, dialTable)
		},
	}
}

// FeatureClient calls one feature in one process of FeaturesProgram. It never repeats a failed call.
type FeatureClient struct {
	Process *cluster.Node
	Feature Feature
}

// featureRequest is the body of a call.
type featureRequest struct {
	Key, Value string
	// Keys have the hash tag Key. A transaction stores New under them if they have the values Old.
	Keys, Old, New []string
}

func (c FeatureClient) call(ctx context.Context, operation string, request featureRequest, response any) error {
	path := "/" + string(c.Feature) + "/" + operation + "?key=" + url.QueryEscape(request.Key)
	return c.Process.Do(ctx, http.MethodPost, cluster.KV, path, request, response)
}

// Get implements cluster.Client.
func (c FeatureClient) Get(ctx context.Context, key string) (value string, err error) {
	err = c.call(ctx, "get", featureRequest{Key: key}, &value)
	return value, err
}

// Set implements cluster.Client.
func (c FeatureClient) Set(ctx context.Context, key, value string) error {
	return c.call(ctx, "set", featureRequest{Key: key, Value: value}, nil)
}

// Delete is not supported.
func (FeatureClient) Delete(context.Context, string) error { return errors.ErrUnsupported }

// Close does nothing, because the cluster owns the connections.
func (FeatureClient) Close() error { return nil }

// Transact implements cluster.Transactor. It guesses that the keys are absent, and then uses the values that the
// process has found instead.
func (c FeatureClient) Transact(ctx context.Context, tag string, keys []string, change func(values []string)) error {
	request := featureRequest{Key: tag, Keys: keys, Old: make([]string, len(keys))}
	for {
		request.New = slices.Clone(request.Old)
		change(request.New)
		var found []string
		if err := c.call(ctx, "transact", request, &found); err != nil || slices.Equal(found, request.Old) {
			return err
		}
		request.Old = found
	}
}

// WatchPrefix implements cluster.PrefixWatcher. The watch ends when the process stops.
func (c FeatureClient) WatchPrefix(ctx context.Context, prefix string, handle func(cluster.Event)) error {
	target := c.Process.URL(cluster.KV, "/"+string(c.Feature)+"/watch?key="+url.QueryEscape(prefix))
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	for events := json.NewDecoder(response.Body); ; {
		var event cluster.Event
		if err := events.Decode(&event); err != nil {
			return err
		}
		handle(event)
	}
}
