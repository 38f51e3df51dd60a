package attach

import (
	"context"
	"fmt"
	"net/http"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// WithoutTables returns what a node serves until its program declares a table.
//
// Suppose that "clusterkit table set" reaches a web pod, which declares no tables and has mounted a handler for all
// other paths. If the API did not know the path, that handler would get the operator's value. So every node reserves
// the paths of tables, and one without tables responds with the name of a node that has them.
func WithoutTables(h *ckhttp.Handler, node View) ckhttp.Extension {
	a := absentTables{handler: h, node: node}
	refuse := func(method, path string, required ckhttp.Permission) ckhttp.Endpoint {
		return ckhttp.Endpoint{
			Method: method, Path: path, Permission: required, Serve: a.refuse, Query: ckhttp.AnyQuery,
		}
	}
	return ckhttp.Extension{Status: a.status, Endpoints: []ckhttp.Endpoint{
		refuse("GET", "/tables", ckhttp.PermRead),
		refuse("GET", "/tables/{table}", ckhttp.PermData),
		refuse("GET", "/tables/{table}/keys", ckhttp.PermData),
		refuse("POST", "/tables/{table}/keys", ckhttp.PermData),
		refuse("PUT", "/tables/{table}/keys", ckhttp.PermData),
		refuse("DELETE", "/tables/{table}/keys", ckhttp.PermData),
		refuse("POST", "/tables/{table}/copy", ckhttp.PermData),
		refuse("POST", "/tables/{table}/import", ckhttp.PermData),
		refuse("POST", "/tables/{table}/alter", ckhttp.PermOperate),
		refuse("POST", "/tables/{table}/drop", ckhttp.PermOperate),
		refuse("POST", "/tables/{table}/skip", ckhttp.PermOperate),
		refuse("POST", "/tables/{table}/repair", ckhttp.PermOperate),
		refuse("POST", "/verify", ckhttp.PermOperate),
		refuse("POST", "/backup", ckhttp.PermImport),
		ckhttp.Post("/backup/export", ckhttp.PermExport, a.exportHeader),
	}}
}

type absentTables struct {
	handler *ckhttp.Handler
	node    View
}

func (a absentTables) refuse(http.ResponseWriter, *http.Request) error {
	return ckhttp.NoTables(a.explain())
}

// status says nothing in a cluster without tables, where an operator expects none.
func (a absentTables) status(_ context.Context, status *httpjson.TableStatus) []public.Problem {
	if a.node.Topology().HasTables() {
		status.NoTables = a.explain()
	}
	return nil
}

func (a absentTables) explain() string {
	t := a.node.Topology()
	for _, n := range t.Nodes {
		if n.HasTables && t.Active(n.ID) && n.ID != a.node.ID() {
			return fmt.Sprintf("%s has no tables: ask a node that has them, such as %s at %s", a.node.ID(), n.ID, n.IP)
		}
	}
	return a.node.ID() + " has no tables, and knows no active node that has: " +
		"start a program that declares them with replica.New, or one that calls replica.Configure to drop old ones"
}

// exportHeader responds with the only chunk of a backup without tables.
func (a absentTables) exportHeader(w http.ResponseWriter, r *http.Request) error {
	var in struct {
		From string `json:"from"`
	}
	if err := ckhttp.DecodeJSON(w, r, &in, ckhttp.MaxJSON); err != nil {
		return err
	}
	if err := a.handler.CheckBackupSource(in.From); err != nil {
		return err
	}
	// With a cursor, a node with tables has begun this backup.
	if in.From != "" || a.node.Topology().TablesEnabled() {
		return a.refuse(w, r)
	}
	header, err := a.handler.BackupHeader("")
	if err != nil {
		return err
	}
	return ckhttp.WriteOK(w, header)
}
