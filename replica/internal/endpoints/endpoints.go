// Package endpoints adds the endpoints of tables, state machines and their backups to a node's HTTP API.
//
// Suppose that an operator sends POST /tables/carts/drop. The node's handler authenticates the request, and checks the
// permission and the rule that [Register] has given that endpoint. This package then decodes the body, and calls
// [Tables].DropTable. testdata/open_reads.txt shows who may call each endpoint.
//
// A node without tables serves attach.WithoutTables instead, so a new endpoint needs a line there too.
package endpoints

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// Tables executes the requests. service.Service implements it, and documents the methods.
type Tables interface {
	TableReport(context.Context) (tableapi.TableReport, error)
	DescribeTable(ctx context.Context, name string) (tableapi.TableDescription, error)
	AlterTable(context.Context, fsm.AlterTable) error
	DropTable(context.Context, fsm.DropTable) error
	OperateMachine(context.Context, tableapi.MachineOperation) error
	ServeKeys(w http.ResponseWriter, r *http.Request, table string) error
	ServeCopy(w http.ResponseWriter, r *http.Request, from, to string) error
	ServeImport(w http.ResponseWriter, r *http.Request, table string) error
	Verify(ctx context.Context, progress func(tableapi.VerifyReport)) (tableapi.VerifyReport, error)
	Export(ctx context.Context, cursor string) (chunk json.RawMessage, next string, err error)
	Import(ctx context.Context, chunk json.RawMessage) error
	Revert(ctx context.Context, request json.RawMessage) (response json.RawMessage, err error)
}

// server has the functions that serve the endpoints.
type server struct {
	handler *ckhttp.Handler
	nodeID  string
	tables  Tables
}

// Register makes a handler serve the tables. The handler calls them concurrently, and even before the node starts.
func Register(h *ckhttp.Handler, nodeID string, tables Tables) {
	s := server{handler: h, nodeID: nodeID, tables: tables}
	h.Extend(ckhttp.Extension{Status: s.status, Endpoints: []ckhttp.Endpoint{
		ckhttp.Get("/tables", ckhttp.PermRead, s.serveTables).Scanning(),
		ckhttp.Get("/tables/{table}", ckhttp.PermData, s.serveTable).OnlyIf(seesTable).Scanning(),
		s.keysEndpoint(http.MethodGet),
		s.keysEndpoint(http.MethodPost),
		s.keysEndpoint(http.MethodPut),
		s.keysEndpoint(http.MethodDelete),
		{ // The tables check the client's grants and the parameters, as for the keys.
			Method: http.MethodPost, Path: "/tables/{table}/copy", Permission: ckhttp.PermData, Serve: s.serveCopy,
			Query: ckhttp.AnyQuery, LimitsQuery: true,
		},
		{
			Method: http.MethodPost, Path: "/tables/{table}/import", Permission: ckhttp.PermData, Serve: s.serveImport,
			Query: ckhttp.AnyQuery,
		},
		ckhttp.Post("/tables/{table}/alter", ckhttp.PermOperate, ckhttp.OperationEndpoint(h, s.alterTable)).
			OnlyIf(writesTable("alter")),
		ckhttp.Post("/tables/{table}/drop", ckhttp.PermOperate, ckhttp.OperationEndpoint(h, s.dropTable)).
			OnlyIf(writesTable("drop")),
		ckhttp.Post("/tables/{table}/skip", ckhttp.PermOperate, s.machineEndpoint(tableapi.MachineSkip)).
			OnlyIf(writesTable("change the state of")),
		ckhttp.Post("/tables/{table}/repair", ckhttp.PermOperate, s.machineEndpoint(tableapi.MachineRepair)).
			OnlyIf(writesTable("change the state of")),
		ckhttp.Post("/verify", ckhttp.PermOperate, s.serveVerify),
		ckhttp.Post("/backup", ckhttp.PermImport, s.importBackup),
		ckhttp.Post("/backup/export", ckhttp.PermExport, s.exportBackup),
	}})
}

// keysEndpoint returns an endpoint for the keys and values of a table. The table checks the client's grants for each
// key, and limits its keys and cursors. A key is a query parameter, because browsers and proxies change path segments
// such as "..".
func (s server) keysEndpoint(method string) ckhttp.Endpoint {
	return ckhttp.Endpoint{
		Method: method, Path: "/tables/{table}/keys", Permission: ckhttp.PermData, Serve: s.serveKeys,
		Query: ckhttp.AnyQuery, LimitsQuery: true,
	}
}

// seesTable is the rule for a table's record. Unlike GET /tables it needs a role, because it shows the names of fields.
func seesTable(client *access.Client, r *http.Request) (allowed bool, action string) {
	name := r.PathValue("table")
	return client.CanOperate() || policy.CanSee(client, name), fmt.Sprintf("describe table %.130q", name)
}

// writesTable returns the rule that an operator may also write all keys of the table in the path.
// Operate alone grants no access to data, and both a drop and a new TTL delete keys.
func writesTable(verb string) ckhttp.Rule {
	return func(client *access.Client, r *http.Request) (allowed bool, action string) {
		name := r.PathValue("table")
		return client.CanWrite(name, ""),
			fmt.Sprintf("%s table %.130q, which needs Operate and the right to write all its keys", verb, name)
	}
}
