package replica

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

// shopRollout is a cluster of three nodes. Only node 3 declares tables other than "base".
type shopRollout struct {
	*lab[webShop]
	declare func(*clusterkit.ClusterKit)
}

func runShopRollout(t *testing.T, declare func(*clusterkit.ClusterKit), test func(t *testing.T, l *shopRollout)) {
	rollout := &shopRollout{declare: declare}
	setup := func(node *clusterkit.ClusterKit) webShop {
		New[int](node, "base", Options{})
		if node.GetMyNodeID() == "node-3" {
			rollout.declare(node)
		}
		shop := webShop{ServeMux: http.NewServeMux()}
		shop.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
			r.Host = "localhost"
			node.Handler().ServeHTTP(w, r)
		})
		return shop
	}
	runLab(t, 3, true, setup, func(l *lab[webShop]) {
		rollout.lab = l
		test(l.T, rollout)
	})
}

// deploy restarts node 3 with other declarations.
func (l *shopRollout) deploy(declare func(*clusterkit.ClusterKit)) {
	l.declare = declare
	l.Stop(3)
	l.Start(3)
	l.Healthy()
}

func TestAdmin_FollowsATableUntilItIsCreatedAgain(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) { New[webCart](node, "carts", Options{}) }
	runShopRollout(t, declare, func(t *testing.T, l *shopRollout) {
		ctx, node := t.Context(), l.Running()[1]
		admin := AdminOf(node.Kit)
		wantTables := func(want ...string) {
			t.Helper()
			tables, err := admin.Tables(ctx)
			must(t, err)
			var got []string
			for _, table := range tables[1:] {
				got = append(got, fmt.Sprintf("%s %v ttl=%v keys=%d written=%t",
					table.Name, table.DeclaredBy, table.TTLSeconds, table.Keys, table.WritesPerSecond != 0))
			}
			if !slices.Equal(got, want) {
				t.Errorf("Tables = %q, want %q", got, want)
			}
			if has := strings.Contains(getFromNode(t, node.Kit, "/metrics"), `table="carts"`); has != (want != nil) {
				t.Errorf("the metrics have the table: %t, want %t", has, !has)
			}
		}
		for i := range 12 {
			l.Running()[3].App.expect(t, 204, "", fmt.Sprint("PUT /tables/carts/keys?key=", i), `{"weight":1}`)
		}
		wantTables("carts [node-3] ttl=0 keys=12 written=true")
		must(t, admin.AlterTable(ctx, "carts", TableChange{TTL: new(time.Hour)}))
		wantTables("carts [node-3] ttl=3600 keys=12 written=true")
		table, err := admin.DescribeTable(ctx, "carts")
		if err != nil || table.Keys != 12 || table.Type["value.items[]"] != "string" ||
			fmt.Sprint(table.Differences) != "map[node-3:[TTL is 1h0m0s in the table, but 0s in the program]]" {
			t.Errorf("DescribeTable = %+v, %v", table, err)
		}
		node.App.expect(t, 409, "declared by node-3", "POST /tables/carts/drop", "")

		l.deploy(func(*clusterkit.ClusterKit) {})
		node.App.expect(t, 409, "needs_type", "PUT /tables/carts/keys?key=0", `{}`)
		for i := range 12 {
			node.App.expect(t, 204, "", fmt.Sprint("DELETE /tables/carts/keys?key=absent-", i), "")
		}
		time.Sleep(time.Second) // A node reuses its figures for that long.
		wantTables("carts [] ttl=3600 keys=12 written=true")
		events := make(chan string, 1)
		go func() {
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			events <- node.App.do(ctx, "GET /tables/carts/keys?watch=true", "").Body.String()
		}()
		time.Sleep(100 * time.Millisecond)
		node.App.expect(t, 409, "created again", "POST /tables/carts/drop", `{"created":1}`)
		node.App.expect(t, 200, "", "POST /tables/carts/drop", fmt.Sprintf(`{"created":%d}`, table.Created))
		wantTables()
		if got := <-events; !strings.Contains(got, `"weight":1}`) || !strings.Contains(got, "table_dropped") {
			t.Errorf("the watch lacks the values or the drop: %s", got)
		}
		node.App.expect(t, 404, "was dropped", "GET /tables/carts", "")
		node.App.expect(t, 410, "table_dropped", "GET /tables/carts/keys", "")
		if len(l.Logged("table dropped", "table=carts", access.OperatorRole)) != 1 {
			t.Error("the drop was not logged once")
		}

		l.deploy(func(node *clusterkit.ClusterKit) { New[int](node, "carts", Options{Codec: JSON}) })
		wantTables("carts [node-3] ttl=0 keys=0 written=false")
		l.Running()[3].App.expect(t, 204, "", "PUT /tables/carts/keys?key=1", `7`)
		node.App.expect(t, 200, "7", "GET /tables/carts/keys?key=1", "")
	})
}

func TestAlterTable_WaitsForAllActiveNodes(t *testing.T) {
	runShopRollout(t, func(*clusterkit.ClusterKit) {}, func(t *testing.T, l *shopRollout) {
		first := l.Running()[1].Kit
		alter := func(ttl, timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			return AdminOf(first).AlterTable(ctx, "base", TableChange{TTL: &ttl})
		}
		must(t, alter(time.Hour, time.Minute))
		for i, node := range l.Running() {
			if ttl := raftState(node.Kit).Table("base").Options.TTL; ttl != time.Hour {
				t.Errorf("node %d has the TTL %v after AlterTable", i, ttl)
			}
		}
		l.Net.Isolate(nodeIP(3))
		defer l.Net.Heal()
		err := alter(time.Minute, 100*time.Millisecond)
		if !errors.Is(err, clusterkit.ErrUnknown) || !strings.Contains(err.Error(), "node-3") {
			t.Errorf("got %v, want ErrUnknown for node-3", err)
		}
		must(t, alter(time.Minute, time.Minute)) // The cluster marks the node as down.
	})
}

func TestServeKeys_ServesUndeclaredTables(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) {
		declareWebShop(node)
		New[*durationpb.Duration](node, "delays", Options{})
	}
	runShopRollout(t, declare, func(t *testing.T, l *shopRollout) {
		older, newer := l.Running()[1].App, l.Running()[3].App
		values := map[string]string{"carts": `{"items":["tea"],"weight":0.5}`, "orders": `"paid"`, "files": `"AP8="`}
		for table, value := range values {
			path := " /tables/" + table + "/keys"
			if table == "carts" {
				older.expect(t, 409, "declares the table: node-3", "PUT"+path+"?key=a", value)
				newer.expect(t, 204, "", "PUT"+path+"?key=a", value)
			} else {
				older.expect(t, 400, "invalid_value", "PUT"+path+"?key=a", `{"items":[1]}`)
				older.expect(t, 204, "", "PUT"+path+"?key=a", value)
			}
			want := newer.expect(t, 200, value, "GET"+path+"?key=a", "").Get("Value-Type")
			// A node without the type also shows the stored fields that the program hides from JSON.
			stored := strings.Replace(value, `"weight"`, `"secret":"","weight"`, 1)
			if got := older.expect(t, 200, stored, "GET"+path, "").Get("Value-Type"); got != want {
				t.Errorf("%s: got Value-Type %q, want %q", table, got, want)
			}
			older.expect(t, 200, `"deleted":1`, "DELETE"+path+"?all=true", "")
		}
		newer.expect(t, 204, "", "PUT /tables/delays/keys?key=a", `"1s"`)
		older.expect(t, 200, `"CAE="`, "GET /tables/delays/keys?key=a", "")
		older.expect(t, 409, "declares the table: node-3", "PUT /tables/delays/keys?key=a", `"CAE="`)
		older.expect(t, 204, "", "DELETE /tables/delays/keys?key=a", "", "If-Match: *")

		for _, path := range []string{"/cluster", "/nodes", "/nodes/node-3", "/health/detailed", "/timeline"} {
			if strings.Contains(getFromNode(t, l.Running()[1].Kit, path), "carts") {
				t.Errorf("GET %s reveals the name of a table", path)
			}
		}
		if strings.Contains(getFromNode(t, l.Running()[1].Kit, "/tables"), "items") {
			t.Error("GET /tables reveals the name of a field")
		}
	})
}
