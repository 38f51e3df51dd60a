package system

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/store"
	"github.com/skshohagmiah/clusterkit/workload"
)

const machineName, locksName = "journal", "locks"

// featureServer serves the calls of FeatureClient.
type featureServer struct {
	*http.ServeMux
	sharedDir string
	holdings  check.Holdings
}

// ServeFeatures is FeaturesProgram. It runs until ctx ends.
func ServeFeatures(ctx context.Context) error {
	dir := os.Getenv(SharedDirVariable)
	s := featureServer{ServeMux: http.NewServeMux(), sharedDir: dir, holdings: check.Holdings(dir)}
	server := &http.Server{Addr: os.Getenv("KV_ADDR"), Handler: s, ReadHeaderTimeout: time.Minute}
	if addrs := os.Getenv(ClientOfVariable); addrs != "" {
		return s.runClient(ctx, server, strings.Split(addrs, ","))
	}
	return s.runNode(ctx, server)
}

// runClient also holds one lock all the time, and fails if it loses that.
func (s featureServer) runClient(ctx context.Context, server *http.Server, addrs []string) error {
	c, err := client.New(addrs)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	table, tableErr := replica.Dial[string](c, TableName, replica.Options{})
	locks, locksErr := lock.Dial(c, locksName)
	machine, machineErr := statemachine.Dial[edit, struct{}](c, machineName)
	if err := errors.Join(tableErr, locksErr, machineErr); err != nil {
		return err
	}
	query, err := statemachine.DialQuery[struct{}, string](machine, "get")
	if err != nil {
		return err
	}
	s.serveTable(ctx, tableClient{connection: c, table: table})
	s.serveMachine(machine, query)
	s.serveLocks(locks)

	held, err := locks.Lock(ctx, "kept", lock.WithTTL(time.Minute))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	context.AfterFunc(held.Context(), func() { _ = server.Close() })
	if err := server.ListenAndServe(); ctx.Err() == nil {
		return errors.Join(err, context.Cause(held.Context()))
	}
	return held.Unlock(context.WithoutCancel(ctx))
}

func (s featureServer) runNode(ctx context.Context, server *http.Server) error {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		return err
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	table := tableClient{node: ck, table: replica.New[string](ck, TableName, replica.Options{})}
	s.serveTable(ctx, table)
	machines := statemachine.New(ck, machineName, openJournal)
	s.serveMachine(&machines.Proposer, statemachine.NewQuery(machines, "get",
		func(_ context.Context, j *journal, key string, _ struct{}) (string, error) { return j.get(key), nil }))
	s.serveLocks(lock.New(ck, locksName))
	s.serveRoute(ck, table)
	s.serveCache(ck)
	s.serveCustomData(ck.CustomData())
	s.declareJobs(ck)
	if err := errors.Join(s.serveStore(ck, fileBackend(options.DataDir+"-store")), s.serveHooks(ck)); err != nil {
		return err
	}
	return ck.Run(ctx, server)
}

// A readFunc returns the value of a key, or "" if it is absent.
type readFunc func(ctx context.Context, key string) (string, error)

func featureHandler(read readFunc, write WriteFunc) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/{feature}/get", serveJSON(func(ctx context.Context, r featureRequest) (string, error) {
		return read(ctx, r.Key)
	}))
	mux.Handle("/{feature}/set", serveJSON(func(ctx context.Context, r featureRequest) (struct{}, error) {
		return struct{}{}, write(ctx, r.Key, r.Value)
	}))
	return mux
}

func (s featureServer) serve(f Feature, read readFunc, write WriteFunc) {
	s.Handle("/"+string(f)+"/", featureHandler(read, write))
}

// serveOnOwner is like serve, behind a route.
func (s featureServer) serveOnOwner(ck *clusterkit.ClusterKit, f Feature, read readFunc, write WriteFunc) {
	s.Handle("/"+string(f)+"/", workload.Route(ck, string(f), keyOfRequest, featureHandler(read, write)))
}

func keyOfRequest(r *http.Request) string { return r.URL.Query().Get("key") }

// serveTable ends its watches when running ends, so that they do not delay the shutdown.
func (s featureServer) serveTable(running context.Context, c tableClient) {
	s.serve(FeatureTable, c.Get, c.Set)
	for f, ttl := range map[Feature]time.Duration{FeatureShortTTL: time.Second, FeatureLongTTL: 24 * time.Hour} {
		s.serve(f, c.Get, func(ctx context.Context, key, value string) error {
			return c.SetWithTTL(ctx, key, value, ttl)
		})
	}
	appendTo := replica.Method(c.table, "append", func(value *string, _ *replica.KeyState, suffix string) (int, error) {
		*value += suffix
		return len(*value), nil
	})
	s.serve(FeatureMethod, c.Get, func(ctx context.Context, key, value string) error {
		_, err := appendTo(ctx, key, value)
		return err
	})
	s.Handle("/table/transact", serveJSON(func(ctx context.Context, r featureRequest) (found []string, err error) {
		err = c.Transact(ctx, r.Key, r.Keys, func(values []string) {
			if found = slices.Clone(values); slices.Equal(found, r.Old) {
				copy(values, r.New)
			}
		})
		return found, err
	}))
	s.HandleFunc("/table/watch", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(running, cancel)()
		err := c.WatchPrefix(ctx, keyOfRequest(r), func(event cluster.Event) {
			_ = json.NewEncoder(w).Encode(event) // A lost client ends ctx.
			_ = http.NewResponseController(w).Flush()
		})
		if ctx.Err() == nil {
			panic(err) // The server logs it, and aborts the response.
		}
	})
}

func (s featureServer) serveMachine(p *statemachine.Proposer[edit, struct{}], q *statemachine.Query[struct{}, string]) {
	c := editClient{MachineClient[edit, struct{}]{Proposer: p, get: q}}
	s.serve(FeatureMachine, c.Get, c.Append)
}

func (s featureServer) serveLocks(locks *lock.Table) {
	s.serve(FeatureLock, nil, func(ctx context.Context, key, _ string) error {
		const work = 5 * time.Millisecond
		held, err := locks.Lock(ctx, key)
		if err != nil {
			return err
		}
		holding := check.Holding{Holder: rand.Text(), Token: held.Token()}
		return errors.Join(s.holdings.Record(key, holding), cluster.Sleep(held.Context(), work),
			s.holdings.Record(key, holding), held.Unlock(ctx))
	})
}

// JobName returns the name under which the job of a partition records its check.Holding.
func JobName(partition int) string { return fmt.Sprint("job-", partition) }

// SingletonName is like JobName, for the singleton.
const SingletonName = "singleton"

func (s featureServer) declareJobs(ck *clusterkit.ClusterKit) {
	work := func(ctx context.Context, name string, token clusterkit.FencingToken) error {
		for ; ctx.Err() == nil; _ = cluster.Sleep(ctx, 100*time.Millisecond) {
			if err := s.holdings.Record(name, check.Holding{Holder: ck.GetMyNodeID(), Token: token.Epoch}); err != nil {
				return err
			}
		}
		return nil
	}
	workload.RunOnPrimary(ck, "job", func(ctx context.Context, partition int, token clusterkit.FencingToken) error {
		return work(ctx, JobName(partition), token)
	})
	workload.Singleton(ck, SingletonName, func(ctx context.Context, token clusterkit.FencingToken) error {
		return work(ctx, SingletonName, token)
	})
}

func (s featureServer) serveRoute(ck *clusterkit.ClusterKit, c tableClient) {
	s.serveOnOwner(ck, FeatureRoute, c.Get, func(ctx context.Context, key, suffix string) error {
		_, err := c.table.Update(ctx, key, func(value *string, _ *replica.KeyState) error {
			*value += suffix
			return nil
		})
		return err
	})
}

func (s featureServer) serveStore(ck *clusterkit.ClusterKit, backend fileBackend) error {
	replicated, err := store.New(ck, backend, store.Options{})
	read := func(ctx context.Context, key string) (value string, err error) {
		err = replicated.Read(ctx, key, func(partition int) (err error) {
			value, err = readOptionalFile(backend.path(partition, key))
			return err
		})
		return value, err
	}
	s.serveOnOwner(ck, FeatureStore, read, func(ctx context.Context, key, value string) error {
		return replicated.Write(ctx, key, []byte(value))
	})
	return err
}

func (s featureServer) serveHooks(ck *clusterkit.ClusterKit) error {
	own := &ownStore{versionedMap: newVersionedMap(), ck: ck}
	write, err := own.Attach(ck, func() {})
	s.serveOnOwner(ck, FeatureHooks, func(ctx context.Context, key string) (string, error) {
		found, err := own.get(ctx, storeMessage{Key: key})
		return found[key].Value, err
	}, write)
	return err
}

func (s featureServer) serveCache(ck *clusterkit.ClusterKit) {
	source := func(key string) string { return filepath.Join(s.sharedDir, "source", key) }
	values := cache.New(ck, "values", cache.Options{MaxBytes: 1 << 20},
		func(_ context.Context, key string) (string, error) {
			value, err := readOptionalFile(source(key))
			return value + " " + rand.Text(), err
		})
	s.serve(FeatureCache, values.Get, func(ctx context.Context, key, value string) error {
		return errors.Join(replaceFile(s.sharedDir, source(key), value), values.Invalidate(ctx, key))
	})
}

func (s featureServer) serveCustomData(data clusterkit.CustomData) {
	read := func(_ context.Context, key string) (string, error) {
		value, _ := data.Get(key)
		return string(value), nil
	}
	s.serve(FeatureCustomData, read, func(ctx context.Context, key, value string) error {
		return data.Set(ctx, key, []byte(value))
	})
}
