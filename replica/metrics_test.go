package replica

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	"github.com/skshohagmiah/clusterkit/topology"
)

// getFromNode returns the body of a successful request to a node's HTTP API.
func getFromNode(t *testing.T, node *clusterkit.ClusterKit, path string) string {
	t.Helper()
	w := httptest.NewRecorder()
	node.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
	if w.Code != http.StatusOK {
		t.Fatalf("GET %s = %d %s", path, w.Code, w.Body)
	}
	return w.Body.String()
}

// metricSum adds up the samples of all nodes that have the name and contain all the labels.
func (l *apiLab) metricSum(name string, labels ...string) (sum float64) {
	l.T.Helper()
	for _, node := range l.Running() {
		for line := range strings.Lines(getFromNode(l.T, node.Kit, "/metrics")) {
			rest, ok := strings.CutPrefix(line, "clusterkit_"+name)
			isMissing := func(label string) bool { return !strings.Contains(rest, label) }
			if !ok || (rest[0] != '{' && rest[0] != ' ') || slices.ContainsFunc(labels, isMissing) {
				continue
			}
			value, err := strconv.ParseFloat(strings.TrimSpace(rest[strings.LastIndexByte(rest, ' '):]), 64)
			must(l.T, err)
			sum += value
		}
	}
	return sum
}

func (l *apiLab) wantMetric(want float64, name string, labels ...string) {
	l.T.Helper()
	if got := l.metricSum(name, labels...); got != want {
		l.T.Errorf("%s%v = %v, want %v", name, labels, got, want)
	}
}

// loadWindow is the period that the rates of GET /tables cover.
const loadWindow = 10 * time.Second

// tableReport returns a response of GET /tables that is newer than the call.
func (l *apiLab) tableReport(node int) (report tableapi.TableReport) {
	l.T.Helper()
	time.Sleep(time.Second) // A node reuses a report for that long.
	must(l.T, json.Unmarshal([]byte(getFromNode(l.T, l.kit(node), "/tables")), &report))
	return report
}

func TestMetrics_CountEachRequestOnce(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		for i := range 20 {
			must(l.T, a.numbers.Set(l.ctx, "key"+strconv.Itoa(i), i))
		}
		for range 3 {
			_, err := a.add(l.ctx, "key0", 1)
			must(l.T, err)
		}
		_, err := a.numbers.Update(l.ctx, "key1", func(*int, *KeyState) error { return nil })
		must(l.T, err)
		must(l.T, a.numbers.Delete(l.ctx, "key2"))
		if _, err := a.numbers.Get(l.ctx, "key2"); !errors.Is(err, ErrNotFound) {
			l.T.Fatalf("Get = %v, want ErrNotFound", err)
		}
		if err := a.numbers.Set(l.ctx, "key3", 0, IfAbsent()); !errors.Is(err, ErrConditionFailed) {
			l.T.Fatalf("Set = %v, want ErrConditionFailed", err)
		}
		must(l.T, a.texts.Set(l.ctx, "short", "x", WithTTL(time.Second), WithIdempotencyKey("once")))
		must(l.T, a.texts.Set(l.ctx, "long", "value"))
		time.Sleep(2 * time.Second)

		const numbers = `table="numbers"`
		for operation, want := range map[string]float64{"set": 21, "method": 3, "update": 1, "delete": 1, "get": 1} {
			label := `operation="` + operation + `"`
			l.wantMetric(want, "table_requests_total", numbers, label)
			l.wantMetric(want, "table_request_duration_seconds_count", numbers, label)
		}
		l.wantMetric(0, "table_errors_total")
		l.wantMetric(1, "table_failed_conditions_total", numbers)
		l.wantMetric(19, "table_keys", numbers)
		l.wantMetric(float64(len("longvalue")), "table_bytes", `table="texts"`)
		l.wantMetric(1, "table_expirations_total", `table="texts"`)
		if l.metricSum("replica_fsync_duration_seconds_count") == 0 {
			l.T.Error("no node has counted a write to its log")
		}
	})
}

func TestMetrics_CountConflictsWatchersAndErrors(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		a := l.on(1)
		attempts := 0
		must(l.T, Transact(l.ctx, l.kit(1), "tag", func(txn *Txn) error {
			_, _ = a.numbers.In(txn).Get("{tag}a") // It is absent at first.
			if attempts++; attempts == 1 {
				must(l.T, a.numbers.Set(l.ctx, "{tag}a", 1))
			}
			return errors.Join(a.numbers.In(txn).Set("{tag}a", 2), a.texts.In(txn).Set("{tag}b", "b"))
		}))
		for _, table := range []string{`table="numbers"`, `table="texts"`} {
			l.wantMetric(1, "table_conflicts_total", table)
			l.wantMetric(2, "table_requests_total", table, `operation="transact"`)
		}

		ctx, cancel := context.WithCancel(l.ctx)
		var watching sync.WaitGroup
		watching.Go(func() {
			for range a.numbers.Watch(ctx, "watched") {
			}
		})
		time.Sleep(time.Second)
		l.wantMetric(1, "table_watchers", `table="numbers"`)
		cancel()
		watching.Wait()
		time.Sleep(time.Second)
		l.wantMetric(0, "table_watchers")
		l.wantMetric(0, "table_errors_total")

		for i := 1; i <= 3; i++ {
			l.disks[i].full.Store(true)
		}
		l.Await(time.Minute, "all nodes are full", func() bool { return l.metricSum("replica_storage_full") == 3 })
		time.Sleep(time.Second)
		if err := a.numbers.Set(l.ctx, "key", 1); !errors.Is(err, ErrFull) {
			l.T.Fatalf("Set = %v, want ErrFull", err)
		}
		if l.metricSum("table_errors_total", `table="numbers"`, `reason="full"`) == 0 {
			l.T.Error("no node has counted the refused write")
		}
		l.wantMetric(1, "table_failed_calls_total", `table="numbers"`, `outcome="unavailable"`)
		for _, node := range l.tableReport(1).Nodes {
			if !node.Full {
				l.T.Errorf("got %+v, want a full node", node)
			}
		}
	})
}

// Writes need two of three replicas, so the second full node stops them, although it leads nothing.
func TestStatus_FollowsTheDisksAsTheyFillUp(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		numbers := l.on(3).numbers
		for i, health := range []topology.HealthStatus{topology.Degraded, topology.Critical, topology.Critical} {
			l.disks[i+1].full.Store(true)
			l.Await(time.Minute, "the status names the disk", func() bool {
				status := l.status(3)
				return len(status.Find(topology.ProblemSuspended)) == i+1 && status.Nodes[0].Primaries == 0 &&
					status.Nodes[2].Primaries+status.Nodes[1].Primaries == status.PartitionCount
			})
			time.Sleep(10 * time.Second) // The state must last, also after the roles have moved.
			err := numbers.Set(l.ctx, "key", i)
			if isRefused := errors.Is(err, ErrFull); isRefused != (health == topology.Critical) {
				l.T.Errorf("with %d full nodes, Set = %v", i+1, err)
			}
			status := l.status(3)
			if status.Health.Status != health || status.Primaries.Max == 0 || status.Replicas.Max == 0 {
				l.T.Errorf("with %d full nodes, got %+v, want %s with primaries and replicas", i+1, status, health)
			}
			if copies := l.tableReport(3).Copies; i == 0 && len(copies) > 0 {
				l.T.Errorf("got the copies %+v, but a full node gets nothing", copies)
			}
		}
	})
}

// runBlockedJobs runs a test on three nodes whose Reconcile calls all block until release, while more keys wait.
func runBlockedJobs(t *testing.T, test func(l *apiLab, queued int64, release func())) {
	const jobs, workers = 1000, 3 * reconcile.MaxCalls
	var isReleased atomic.Bool
	block := func(ctx context.Context, _ string, _ []byte) (time.Duration, error) {
		for !isReleased.Load() && ctx.Err() == nil {
			time.Sleep(time.Second)
		}
		return 0, nil
	}
	runAPI(t, apiConfig{reconcileBlobs: block}, func(l *apiLab) {
		values := make(map[string][]byte)
		for i := range jobs {
			values[strconv.Itoa(i)] = []byte("job")
		}
		must(l.T, l.on(1).blobs.SetMany(l.ctx, values))
		l.Await(time.Minute, "all workers are busy, and the other keys are queued", func() bool {
			return l.metricSum("replica_reconcile_running_calls") == workers &&
				l.metricSum("replica_reconcile_queued_keys") == jobs-workers
		})
		test(l, jobs-workers, func() { isReleased.Store(true) })
	})
}

// backlogs returns the backlogs in GET /tables, by table.
func (l *apiLab) backlogs() map[string]tableapi.ReconcileBacklog {
	backlogs := make(map[string]tableapi.ReconcileBacklog)
	for _, table := range l.tableReport(2).Tables {
		if table.Reconcile != nil {
			backlogs[table.Name] = *table.Reconcile
		}
	}
	return backlogs
}

func TestBacklog_CountsTheQueuedKeysOfAllNodes(t *testing.T) {
	runBlockedJobs(t, func(l *apiLab, queued int64, release func()) {
		if got := l.backlogs(); len(got) != 1 || got["blobs"].QueuedKeys != queued {
			l.T.Errorf("got the backlogs %+v, want only blobs with %d keys", got, queued)
		}
		release()
		l.Await(time.Minute, "the backlog is empty", func() bool {
			backlog, isReported := l.backlogs()["blobs"]
			return isReported && backlog == tableapi.ReconcileBacklog{}
		})
		l.wantMetric(0, "replica_reconcile_queued_keys")
		l.wantMetric(0, "replica_reconcile_oldest_wait_seconds")
	})
}

func TestBacklog_ShowsTheWaitOfItsOldestKey(t *testing.T) {
	runBlockedJobs(t, func(l *apiLab, _ int64, _ func()) {
		time.Sleep(time.Minute)
		must(l.T, l.on(1).blobs.Set(l.ctx, "a newer key", []byte("job")))
		isAMinute := func(seconds float64) bool { return seconds >= 60 && seconds < 65 }
		if mean := l.metricSum("replica_reconcile_oldest_wait_seconds", `table="blobs"`) / 3; !isAMinute(mean) {
			l.T.Errorf("the gauges of the nodes have a mean of %v s, want a minute", mean)
		}
		if longest := l.backlogs()["blobs"].OldestWaitSeconds; !isAMinute(longest) {
			l.T.Errorf("the report has a wait of %v s, want a minute", longest)
		}
	})
}

// An alert on a missing metric would never fire.
func TestMetrics_AreWellFormedAndCoverTheRulesAndDocs(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) {
		New[int](node, `größe "1"\`, Options{}).Reconcile(
			func(context.Context, string, int) (time.Duration, error) { return 0, nil })
	}
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		for i := range 50 {
			must(l.T, l.on(1).numbers.Set(l.ctx, strconv.Itoa(i), i))
		}
		exported := getFromNode(l.T, l.kit(1), "/metrics")
		if problems, err := promlint.New(strings.NewReader(exported)).Lint(); err != nil || len(problems) > 0 {
			l.T.Errorf("lint: got problems %v, error %v", problems, err)
		}
		name := regexp.MustCompile(`\bclusterkit_(table|replica)_[a-z0-9_]+:?`)
		files, err := filepath.Glob("../deploy/monitoring/*.[yj]*")
		must(l.T, err)
		for _, file := range append(files, "../docs/monitoring.md") {
			text, err := os.ReadFile(file)
			must(l.T, err)
			for _, metric := range name.FindAllString(string(text), -1) {
				isRecordingRule := strings.HasSuffix(metric, ":")
				if !isRecordingRule && !strings.Contains(exported, "\n"+metric) {
					l.T.Errorf("%s uses %s, which /metrics does not export", file, metric)
				}
			}
		}
		families := regexp.MustCompile(`# TYPE (clusterkit_(?:table|replica)_\w+)`)
		for _, family := range families.FindAllStringSubmatch(exported, -1) {
			if !regexp.MustCompile(`# HELP ` + family[1] + ` \S`).MatchString(exported) {
				l.T.Errorf("%s has no help text", family[1])
			}
		}
	})
}

func TestMetrics_UnknownTablesAddNoSeries(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		c := l.NewClient()
		for i := range 10 {
			table, err := Dial[int](c, "unknown"+strconv.Itoa(i), Options{})
			must(l.T, err)
			table.raw = table.raw.DB().LocalTable(table.Name(), 0) // It skips the check of the declaration.
			if err := table.Set(l.ctx, "key", 1); !errors.Is(err, ErrUnknownTable) {
				l.T.Fatalf("Set = %v, want ErrUnknownTable", err)
			}
		}
		l.wantMetric(10, "table_errors_total", `table=""`, `reason="invalid"`)
		l.wantMetric(0, "table_requests_total", `table="unknown`)
	})
}

func TestRegisterer_HasTheMetricsWhileTheNodeRuns(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewPedanticRegistry()
	adjust := func(o *clusterkit.Options) {
		label := strings.Replace(o.NodeID, "node-4", "node-1", 1)
		o.Registerer = prometheus.WrapRegistererWith(prometheus.Labels{"clusterkit_node": label}, registry)
	}
	declare := func(node *clusterkit.ClusterKit) *Table[int] { return New[int](node, "numbers", Options{}) }
	runLabWith(t, 3, false, adjust, declare, func(l *lab[*Table[int]]) {
		wantSeries := func(want int) {
			l.T.Helper()
			families, err := registry.Gather()
			got := 0
			for _, family := range families {
				if family.GetName() == "clusterkit_table_keys" {
					got = len(family.GetMetric())
				}
			}
			if err != nil || got != want {
				l.T.Errorf("Gather has %d series of clusterkit_table_keys and the error %v, want %d", got, err, want)
			}
		}
		wantSeries(3)
		if err := l.Try(4); err == nil || !strings.Contains(err.Error(), "WrapRegistererWith") {
			l.T.Errorf("Start with the label of another node = %v, want an error with the fix", err)
		}
		wantSeries(3)
		getFromNode(l.T, l.Running()[3].Kit, "/health")
		l.Stop(3)
		wantSeries(2)
		l.Start(3)
		wantSeries(3)
	})
}

func TestTableReport_CoversTheClusterThroughAFailure(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		a := l.dial()
		time.Sleep(loadWindow)
		for i := range 100 {
			must(l.T, a.texts.Set(l.ctx, "secret"+strconv.Itoa(100+i), "value"))
		}
		for range 300 {
			_, err := a.texts.Get(l.ctx, "secret100")
			must(l.T, err)
		}
		hot, err := a.texts.Partition("secret100")
		must(l.T, err)

		report := l.tableReport(2)
		if len(report.Tables) != 3 || len(report.Nodes) != 3 || len(report.Unreachable) != 0 {
			l.T.Fatalf("got %+v, want 3 tables and 3 nodes", report)
		}
		texts := report.Tables[2]
		if texts.Name != "texts" || texts.TTLSeconds != 3600 || texts.Codec == "" || texts.Keys != 100 ||
			texts.Bytes != 1400 || texts.P99Seconds <= 0 || texts.ErrorsPerSecond != 0 {
			l.T.Errorf("got %+v, want texts with 100 keys of 14 bytes", texts)
		}
		// The windows of the nodes have 8 to 10 s.
		if texts.WritesPerSecond < 9.9 || texts.WritesPerSecond > 12.6 ||
			texts.ReadsPerSecond < 29.9 || texts.ReadsPerSecond > 37.6 {
			l.T.Errorf("got %+v, want the rates of 100 writes and 300 reads", texts)
		}
		keys := int64(0)
		for _, partition := range report.Partitions {
			keys += partition.Keys
		}
		if keys != 100 {
			l.T.Errorf("the partitions have %d keys, want 100", keys)
		}
		l.Await(time.Minute, "the leader has measured the load", func() bool {
			summary := l.status(2).Load
			if summary == nil {
				return false
			}
			partitions := summary.PartitionRates
			isHot := func(rate float64) bool { return rate >= 300.0/60 }
			return slices.IndexFunc(partitions, isHot) == hot && !slices.ContainsFunc(partitions[hot+1:], isHot)
		})
		if strings.Contains(getFromNode(l.T, l.kit(2), "/tables"), "secret") {
			l.T.Error("the report contains a key")
		}

		l.Crash(3)
		l.Await(time.Minute, "the other nodes report all keys", func() bool {
			report = l.tableReport(2)
			return report.Tables[2].Keys == 100
		})
		if len(report.Nodes) != 2 || len(report.Unreachable) != 1 || report.Unreachable[0].ID != "node-3" {
			l.T.Errorf("got nodes %+v and %+v, want node-3 to be unreachable", report.Nodes, report.Unreachable)
		}
		time.Sleep(loadWindow)
		if texts := l.tableReport(2).Tables[2]; texts.RequestsPerSecond != 0 || texts.P99Seconds != 0 {
			l.T.Errorf("got %+v, want no load after the window has passed", texts)
		}
	})
}

func TestTableReport_NamesASlowNode(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		l.disks[3].delay.Store(int64(300 * time.Millisecond))
		var nodes []tableapi.NodeStats
		l.Await(2*time.Minute, "node-3 is reported as slow", func() bool {
			for i := range 10 {
				_ = l.on(1).numbers.Set(l.ctx, strconv.Itoa(i), i) // It may fail while the roles move.
			}
			nodes = l.tableReport(1).Nodes
			slow := l.status(1).Find(topology.ProblemSlow, topology.ProblemSuspended)
			isOfNode3 := func(p topology.Problem) bool { return p.Subject.Node == "node-3" }
			return len(nodes) == 3 && slices.ContainsFunc(slow, isOfNode3)
		})
		if nodes[2].FsyncP99Seconds < 0.25 || nodes[0].FsyncP99Seconds > 0.25 {
			l.T.Errorf("got %+v, want a high fsync latency only for node-3", nodes)
		}
	})
}

func TestHealth_WarnsOfAnUntestedPebble(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) {
		if node.GetMyNodeID() == "node-2" {
			New[int](node, "other", Options{}).service.SetUntestedPebble("v2.0.1")
		}
	}
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		const fix = "go mod edit -replace github.com/cockroachdb/pebble/v2=github.com/cockroachdb/pebble/v2@" +
			storage.TestedPebble
		logged := l.Logged("untested version of pebble")
		if len(logged) != 1 || len(l.Logged("WARN", "on=node-2", "pebble=v2.0.1", fix)) != 1 {
			l.T.Errorf("the nodes have logged %q, want one warning of node-2 with the fix", logged)
		}

		want := "node-2 is built with pebble v2.0.1 instead of the tested " + storage.TestedPebble
		for source, health := range map[string]topology.Health{
			"its health": l.kit(2).Health(), "its status": l.status(2).Health, "another status": l.status(1).Health,
		} {
			problems := health.Find(topology.ProblemUntestedPebble)
			if health.Status != topology.Healthy || len(problems) != 1 || problems[0].Subject.Node != "node-2" ||
				!strings.HasPrefix(problems[0].Message, want) || !strings.Contains(problems[0].Advice, fix) {
				l.T.Errorf("%s is %+v, want a healthy cluster, and %q with the fix", source, health, want)
			}
		}
		if node := l.status(1).Nodes[1]; node.Primaries == 0 {
			l.T.Errorf("got %+v, want node-2 to keep its roles", node)
		}
		getFromNode(l.T, l.kit(2), "/ready")
	})
}

// status returns a node's response to GET /status.
func (l *apiLab) status(node int) (status httpjson.Status) {
	must(l.T, json.Unmarshal([]byte(getFromNode(l.T, l.kit(node), "/status")), &status))
	return status
}
