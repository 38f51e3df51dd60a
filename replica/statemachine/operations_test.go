package statemachine_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	"github.com/skshohagmiah/clusterkit/topology"
)

// inBubble runs a test in virtual time. What an operator sees does not depend on the kind of machine.
func inBubble(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	bubble.Test(t, test)
}

const (
	operatorToken = "the-token-of-the-operator"
	tenantToken   = "the-token-of-the-tenant-a"
	readerToken   = "the-token-of-the-reader-1"
)

// newClusterWithRoles returns three nodes whose clients need one of the tokens.
func newClusterWithRoles(t *testing.T) *cluster {
	c := &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}
	setup := func(node *clusterkit.ClusterKit) app { return onDisk.declare(node, c.faults, smallLog) }
	c.Cluster = clustertest.NewCluster(t, 3, setup, func(_ int, o *clusterkit.Options) {
		o.Config.PartitionCount = 4
		o.Security.AuthToken = operatorToken
		o.Security.Roles = []clusterkit.ClientRole{
			{Name: "tenant", Tokens: []string{tenantToken}, Grants: []clusterkit.Grant{
				{Table: machineName, Prefix: "own/", Write: true}, {Table: machineName, Prefix: "shared/"},
			}},
			{Name: "reader", Tokens: []string{readerToken}, Grants: []clusterkit.Grant{{Table: "*"}}},
		}
	})
	return c
}

// fetch returns the status and the body of a GET request to node 0.
func (c *cluster) fetch(path, token string) (int, string) { return c.send(http.MethodGet, path, token) }

// send returns the status and the body of a request to node 0.
func (c *cluster) send(method, path, token string) (int, string) {
	conn := must(c.Network(1).DialContext(c.t.Context(), "10.0.0.1:8080"))
	defer conn.Close()
	request := must(http.NewRequestWithContext(c.t.Context(), method, "http://10.0.0.1:8080"+path, nil))
	request.Header.Set("Authorization", "Bearer "+token)
	if err := request.Write(conn); err != nil {
		c.t.Fatal(err)
	}
	response := must(http.ReadResponse(bufio.NewReader(conn), request))
	defer response.Body.Close()
	return response.StatusCode, string(must(io.ReadAll(response.Body)))
}

func (c *cluster) wantText(what, text string, parts ...string) {
	c.t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			c.t.Errorf("%s lacks %q: %.2000s", what, part, text)
		}
	}
}

// machineProblems returns the problems that name a state machine.
func machineProblems(health clusterkit.Health) []clusterkit.Problem {
	return slices.DeleteFunc(health.Problems, func(p clusterkit.Problem) bool { return p.Subject.Name == "" })
}

// awaitProblems waits until every running node shows count problems, all of one kind, and returns them.
func (c *cluster) awaitProblems(kind topology.ProblemKind, count int) (problems []clusterkit.Problem) {
	c.t.Helper()
	isOther := func(p clusterkit.Problem) bool { return p.Kind != kind || p.Subject.Name != machineName }
	for _, node := range c.Running() {
		c.await(fmt.Sprintf("node %d shows %d problems", node, count), func() bool {
			health := c.Node(node).Health()
			problems = machineProblems(health)
			isHealthy := health.Status == clusterkit.Healthy
			return len(problems) == count && !slices.ContainsFunc(problems, isOther) && isHealthy == (count == 0)
		})
	}
	return problems
}

// checkMetricNames checks that the Grafana dashboard names the metrics of machines.
func (c *cluster) checkMetricNames(metrics string) {
	namesIn := func(text string) []string {
		names := regexp.MustCompile(`clusterkit_machine_\w+`).FindAllString(text, -1)
		slices.Sort(names)
		return slices.Compact(names)
	}
	const file = "../../deploy/monitoring/dashboard.json"
	if got, want := namesIn(string(must(os.ReadFile(file)))), namesIn(metrics); !slices.Equal(got, want) {
		c.t.Errorf("%s has %q, and the node exports %q", file, got, want)
	}
}

func TestHealth_SaysWhyAMachineHasStopped(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newClusterWithRoles(t)
		c.addToAll(2)
		c.awaitProblems("", 0)
		key := keyName(0)
		partition := c.poison(key)
		problems := c.awaitProblems(topology.ProblemMachineStopped, 3)
		index := c.status(0, partition).FailedCommand
		for _, p := range problems {
			where := fmt.Sprintf("in partition-%d, at command %d", partition, index)
			if !strings.HasSuffix(p.Message, where) || index == 0 {
				t.Errorf("got %#v, want command %d of partition %d", p, index, partition)
			}
			c.wantText("the problem", p.String(), "a bug", fmt.Sprint(index), "skip counters "+c.partitionOf(key).ID)
		}
		for _, path := range []string{"/status", "/health/detailed", "/tables/" + machineName} {
			_, body := c.fetch(path, operatorToken)
			c.wantText(path, body, "a bug", fmt.Sprintf(`%d"`, index))
			if _, body = c.fetch(path, readerToken); strings.Contains(body, "a bug") {
				t.Errorf("%s shows the application's error to a client that is no operator", path)
			}
			c.wantText(path, body, fmt.Sprintf(`%d"`, index))
		}
		_, metrics := c.fetch("/metrics", operatorToken)
		c.wantText("the metrics", metrics, `problems{kind="machine_stopped",name="counters",severity="critical"} 3`,
			`machine_replicas{machine="counters",phase="stopped"} 1`)
		c.checkMetricNames(metrics)

		c.succeed(c.skip(key, false))
		c.awaitProblems("", 0)
	})
}

func TestHealth_SaysThatAMachineHangs(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, onDisk, 3, statemachine.WithApplyTimeout(time.Second))
		resume := make(chan struct{})
		victim := nodeID((c.ownerOf("k") + 1) % 3)
		c.onApply(func(node string, _ *command) error {
			if node == victim {
				<-resume
			}
			return nil
		})
		c.add(0, "k", 1)
		problem := c.awaitProblems(topology.ProblemMachineStopped, 1)[0]
		c.wantText("the problem", problem.String(), "has not returned", "restart "+victim)
		close(resume)
		c.awaitProblems("", 0)
	})
}

// machineDirs returns the directories of a node's replicas.
func (c *cluster) machineDirs(node int) []string {
	return must(filepath.Glob(filepath.Join(machine.Dir(c.DataDir(node)), "*", "*")))
}

func (c *cluster) deleteTree(path string) {
	if err := os.RemoveAll(path); err != nil {
		c.t.Fatal(err)
	}
}

func TestHealth_SaysWhyALearnerCannotCopy(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, onDisk, 3, smallLog)
		c.awaitTrims()
		c.Kill(2)
		c.addToAll(1) // The replicas of node 2 leave the in-sync sets.
		c.deleteTree(machine.Dir(c.DataDir(2)))
		c.beforeSave.Store(new(func(string, *counterState) error { return errors.New("the disk is full") }))
		c.Restart(2)
		problem := c.awaitProblem(topology.ProblemMachineCopyFailing)
		c.wantText("the problem", problem.String(), nodeID(2)+" has failed", "the disk is full")

		c.beforeSave.Store(nil)
		c.awaitProblems("", 0)
		c.check()
	})
}

func TestHealth_SaysThatAMachineHasLostItsState(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, onDisk, 1, smallLog)
		c.awaitTrims()
		c.Kill(0)
		c.deleteTree(machine.Dir(c.DataDir(0)))
		c.Restart(0)
		c.await("the node reports all partitions", func() bool {
			return strings.Contains(c.awaitProblems(topology.ProblemMachineStopped, 1)[0].Message, "and 3 more")
		})
		c.wantText("the problem", machineProblems(c.Node(0).Health())[0].Error, "does not fit its log")
	})
}

// redeploy restarts nodes one by one with a program that declares the machine, or lacks it.
func (c *cluster) redeploy(declares bool, nodes ...int) {
	for _, node := range nodes {
		c.Kill(node)
		c.undeclared.Delete(nodeID(node))
		if !declares {
			c.undeclared.Store(nodeID(node), true)
		}
		c.Restart(node)
		c.WaitHealthy()
	}
}

func TestUndeclaredMachine_ShowsInHealthAndPreventsASplit(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, onDisk, 3)
		c.redeploy(false, 2)
		p := c.awaitProblems(topology.ProblemMachineUndeclared, 1)[0]
		if p.Subject.Node != nodeID(2) || strings.Contains(p.Message, "more") {
			t.Errorf("got %#v", p)
		}
		err := c.Node(0).Admin().SplitPartitions(t.Context(), 8)
		if !errors.Is(err, clusterkit.ErrConflict) {
			t.Fatalf("the split returned %v, want ErrConflict", err)
		}
		c.wantText("the refusal", err.Error(), `node-2 cannot split: its program does not declare the state machine`)

		c.redeploy(true, 2)
		c.awaitProblems("", 0)
		if err := c.Node(0).Admin().SplitPartitions(t.Context(), 8); err != nil {
			t.Fatal(err)
		}
	})
}

// basicCounters has none of the optional methods.
type basicCounters struct {
	statemachine.Machine[add, int64]
}

func TestBasicMachine_PreventsASplitAndIsNotCompared(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 2, func(node *clusterkit.ClusterKit) any {
			return statemachine.New(node, "basic", func(dir string) (basicCounters, error) {
				opened, err := new(faults).open(node.GetMyNodeID(), dir)
				return basicCounters{opened}, err
			}, statemachine.WithoutChecksum())
		})
		err := c.Node(0).Admin().SplitPartitions(t.Context(), 12)
		if !errors.Is(err, clusterkit.ErrConflict) || strings.Count(err.Error(), `"basic" cannot drop the keys`) != 2 {
			t.Errorf("the split returned %v, want ErrConflict with the reason of both nodes", err)
		}
		report := must(replica.Verify(t.Context(), c.Node(0), nil))
		if len(report.Findings) != 0 || !slices.Equal(report.UncomparedMachines, []string{"basic"}) {
			t.Errorf("got %+v", report)
		}
	})
}

func TestVerify_FindsAnApplyThatIsNotDeterministic(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		wantEqualReplicas := func() {
			t.Helper()
			report := must(replica.Verify(t.Context(), c.Node(0), nil))
			if len(report.Findings)+len(report.UncomparedMachines) > 0 {
				t.Fatalf("got %+v, want no findings", report)
			}
		}
		stop := c.startLoad(0)
		time.Sleep(200 * time.Millisecond)
		wantEqualReplicas()
		stop()

		key := keyName(0)
		victim := (c.ownerOf(key) + 1) % 3
		c.onApply(func(node string, command *command) error {
			if node == nodeID(victim) && command.Value.Amount == 7 { // It may still be applying the load.
				command.Value.Amount++
			}
			return nil
		})
		c.add(0, key, 7)
		findings := must(replica.Verify(t.Context(), c.Node(0), nil)).Findings
		if len(findings) != 1 {
			t.Fatalf("got %+v, want one finding", findings)
		}
		want := tableapi.Finding{
			Kind: tableapi.FindingDiverged, Partition: c.partitionOf(key).Index,
			Node: nodeID(victim), Machine: machineName,
			Detail: findings[0].Detail,
		}
		if findings[0] != want {
			t.Fatalf("got %+v, want %+v", findings[0], want)
		}

		// Follow the advice.
		c.beforeApply.Store(nil)
		advice := regexp.MustCompile(`machine repair (\S+) (\S+) --from (\S+)"`).FindStringSubmatch(want.Detail)
		c.succeed(replica.AdminOf(c.Node(0)).RepairMachine(t.Context(), advice[1], advice[2], advice[3]))
		c.check()
		wantEqualReplicas()
	})
}

// A request over HTTP runs in the role of its client, and no role may add a request for checksums to the log.
func TestVerify_ComparesMachinesForAnOperator(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newClusterWithRoles(t)
		c.addToAll(1)
		c.awaitProblems("", 0)
		status, body := c.send(http.MethodPost, "/verify", operatorToken)
		if status != http.StatusOK || !strings.Contains(body, `"done":true`) || strings.Contains(body, machineName) {
			t.Errorf("got status %d and %s, want a report without findings", status, body)
		}
		if status, _ := c.send(http.MethodPost, "/verify", readerToken); status != http.StatusForbidden {
			t.Errorf("a reader gets status %d", status)
		}
	})
}

func (c *cluster) describe() tableapi.TableDescription {
	return must(replica.AdminOf(c.Node(0)).DescribeTable(c.t.Context(), machineName))
}

func TestVerify_ComparesMachinesForAnOperatorWithAToken(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newClusterWithRoles(t)
		c.addToAll(1)
		request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/verify", nil)
		request.Header.Set("Authorization", "Bearer "+operatorToken)
		request.Header.Set("Content-Type", "application/json")
		response := httptest.NewRecorder()

		c.Node(0).Handler().ServeHTTP(response, request)

		if response.Code != http.StatusOK || strings.Contains(response.Body.String(), "unchecked") {
			t.Errorf("got the status %d and %s", response.Code, response.Body)
		}
	})
}

func TestCatalog_DescribesAMachine(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newClusterWithRoles(t)
		stop := c.startLoad(0)
		c.await("the catalog has the figures", func() bool {
			listed := must(replica.AdminOf(c.Node(1)).Tables(t.Context()))[0]
			return listed.Kind == tableapi.KindStateMachine && listed.Keys == 0 &&
				listed.Bytes > 0 && listed.LogBytes > 0 &&
				listed.WritesPerSecond > 0
		})
		stop()
		c.awaitTrims()
		c.check()
		replicas := c.describe().Replicas
		if len(replicas) != 12 {
			t.Fatalf("got %+v, want 3 replicas of 4 partitions", replicas)
		}
		for i, r := range replicas {
			isPrimary := c.Node(0).Snapshot().Partitions[i/3].Primary == r.Node
			if r.Partition != i/3 || r.Node != nodeID(i%3) || r.Primary != isPrimary || r.Phase != "applying" ||
				r.Applied < r.Synced || r.Synced == 0 || r.Copy != nil {
				t.Errorf("replica %d is %+v", i, r)
			}
		}

		for _, query := range []string{"", "?key=k"} {
			status, body := c.fetch("/tables/counters/keys"+query, operatorToken)
			if status != http.StatusBadRequest || !strings.Contains(body, "is a state machine, and has no keys") {
				t.Errorf("keys%s: got %d %s", query, status, body)
			}
		}
		err := replica.AdminOf(c.Node(0)).AlterTable(t.Context(), machineName, replica.TableChange{TTL: new(time.Hour)})
		if !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), "is a state machine") {
			t.Errorf("a TTL for a machine: got %v", err)
		}
	})
}

func TestCatalog_ShowsTheProgressOfASnapshot(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const size = 2 << 20
		c := newCluster(t, onDisk, 3, smallLog)
		c.awaitTrims()
		c.Kill(2)
		c.deleteTree(c.machineDirs(2)[0])
		c.beforeSave.Store(new(func(_ string, state *counterState) error {
			state.Totals[strings.Repeat("x", size)] = 1
			return nil
		}))
		c.Delay(2, 20*time.Millisecond) // It delays the acknowledgments, which pace the copy.
		c.Restart(2)
		var progress *tableapi.CopyStats
		c.await("a snapshot is on its way", func() bool {
			progress = c.describe().Replicas[2].Copy
			return progress != nil && progress.BytesLeft < progress.Bytes
		})
		if progress.Machine != machineName || progress.Node != nodeID(2) || progress.Bytes < size ||
			progress.SecondsLeft < 0 {
			t.Errorf("got %+v", progress)
		}
		c.await("the snapshot has arrived", func() bool {
			return c.copies(2) > 0 && c.describe().Replicas[2].Copy == nil
		})
	})
}

func TestDrop_DeletesTheDirectoriesAndFreesTheName(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.addToAll(20)
		drop := func() error { return replica.AdminOf(c.Node(0)).DropTable(t.Context(), machineName) }
		if err := drop(); !errors.Is(err, clusterkit.ErrConflict) {
			t.Fatalf("the drop of a declared machine returned %v, want ErrConflict", err)
		}
		c.redeploy(false, 0, 1, 2)
		c.awaitProblems("", 0)
		c.Kill(2) // It misses both the drop and the new machine's first commands.
		c.WaitHealthy()
		if err := drop(); err != nil {
			t.Fatal(err)
		}
		for node := range 2 {
			c.await("the directories are gone", func() bool {
				return len(must(os.ReadDir(machine.Dir(c.DataDir(node))))) == 0
			})
		}
		if len(c.machineDirs(2)) == 0 {
			t.Fatal("the node that is down has no old state, so the test would prove nothing")
		}

		c.redeploy(true, 0, 1)
		clear(c.totals)
		c.addToAll(2)
		c.redeploy(true, 2)
		c.addToAll(2)
		c.check()
	})
}

func TestDial_ObeysTheRoleOfTheClient(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newClusterWithRoles(t)
		connect := func(token string) *client.Client {
			return c.Client(client.WithAuthToken(token), client.WithInsecureToken())
		}
		for token, writable := range map[string]string{tenantToken: "own/a", readerToken: ""} {
			proposer := must(statemachine.Dial[add, int64](connect(token), machineName))
			for _, key := range []string{"own/a", "shared/a", "other/a"} {
				var want error = replica.ErrDenied
				c.totals[key] += 0
				if key == writable {
					want = nil
					c.totals[key]++
				}
				if _, err := proposer.Propose(t.Context(), key, add{Amount: 1}); !errors.Is(err, want) {
					t.Errorf("%s, key %s: got %v, want %v", token, key, err, want)
				}
			}
		}

		// Not even the operator's token reaches the log.
		for _, token := range []string{tenantToken, operatorToken} {
			anyType := func([]byte) error { return nil }
			table := rawtable.ClientDB(connect(token)).RemoteTable(machineName, time.Second, anyType)
			key := table.Key("own/a")
			requests := []*protocol.Request{
				{Op: protocol.OpGet, Keys: []protocol.Key{key}},
				{Op: protocol.OpScan, Range: protocol.Range{Table: machineName, Prefix: "own/"}},
			}
			for kind := protocol.LogResults; kind <= protocol.LogReplay; kind++ {
				calls := []protocol.Call{{ID: table.DB().Router().NewCallID()}}
				write := protocol.Write{Scope: key, Calls: calls, Log: protocol.LogChange{Kind: kind}}
				requests = append(requests, &protocol.Request{Op: protocol.OpWrite, Write: write})
			}
			for _, request := range requests {
				_, err := table.Send(t.Context(), key.Name, request)
				if !regexp.MustCompile("has no keys|maintain the log").MatchString(fmt.Sprint(err)) {
					t.Errorf("%s, operation %d, change %d: got %v", token, request.Op, request.Write.Log.Kind, err)
				}
			}
		}
		c.check()
	})
}

func TestDirectories_CountForTheDiskWatermarks(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const size = 17 << 20 // A node with plenty of room reports no smaller growth.
		c := newCluster(t, onDisk, 1)
		c.addToAll(1)
		recorded := func() int64 {
			current := attach.Of(c.Node(0)).Topology()
			return current.SizeOf(current.Partitions[0])
		}
		if recorded() >= size {
			t.Fatalf("the empty partition has %d bytes", recorded())
		}
		if err := os.WriteFile(filepath.Join(c.machineDirs(0)[0], "large"), make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		c.await("the planner knows the size", func() bool { return recorded() >= size })
	})
}

// The node sets only the table store aside. The directories of its machines then meet logs that it has copied.
func TestDamagedTableStore_IsRebuiltWithItsMachines(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, onDisk, 3, smallLog)
		c.awaitTrims()
		c.Kill(2)
		if err := os.WriteFile(filepath.Join(c.DataDir(2), "replica", "format"), []byte("?"), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Restart(2)
		c.addToAll(2)
		c.check()
		if _, err := os.Stat(filepath.Join(c.DataDir(2), "replica.damaged")); err != nil {
			t.Errorf("the node has not set its store aside: %v", err)
		}
	})
}
