package http

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// serveTables serves GET /tables.
func (h *Handler) serveTables(w http.ResponseWriter, r *http.Request) error {
	if _, err := h.bootstrappedTopology(); err != nil {
		return err
	}
	report, err := h.node.Tables(r.Context())
	if err != nil {
		return err
	}
	return writeOK(w, report)
}

// tablePath is the route of a table's record.
const tablePath = "/tables/{table}"

// serveTable serves GET /tables/{table}. Unlike GET /tables it needs a role, because it shows the names of fields.
func (h *Handler) serveTable(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("table")
	if client := access.FromContext(r.Context()); !client.CanOperate() && !client.CanSee(name) {
		return codeDenied.errorf("%s", client.Denial(fmt.Sprintf("describe table %.130q", name)))
	}
	if _, err := h.bootstrappedTopology(); err != nil {
		return err
	}
	description, err := h.node.DescribeTable(r.Context(), name)
	if err != nil {
		return err
	}
	if !mayReadErrors(r) {
		for i := range description.Replicas {
			description.Replicas[i].Problem = "" // An application's error may quote any key or command.
		}
	}
	return writeOK(w, description)
}

func (h *Handler) alterTable(r *http.Request, in httpjson.TableChange) error {
	if err := checkWritesTable(r, "alter"); err != nil {
		return err
	}
	if in == (httpjson.TableChange{}) {
		return codeMissingParam.errorf(
			`one of the fields ttl, primary_only, wall_clock_ttl, reset_format and version is required: {"ttl":"2h"}`)
	}
	cmd := fsm.AlterTable{
		Name: r.PathValue("table"), PrimaryOnly: in.PrimaryOnly, WallClockTTL: in.WallClockTTL,
		ResetFormat: in.ResetFormat, Version: in.Version,
	}
	if in.TTL != nil {
		ttl, err := parseTTL(in.TTL)
		if err != nil {
			return err
		}
		cmd.TTL = &ttl
	}
	return h.node.AlterTable(r.Context(), cmd)
}

func (h *Handler) dropTable(r *http.Request, in struct {
	Created uint64 `json:"created"`
}) error {
	if err := checkWritesTable(r, "drop"); err != nil {
		return err
	}
	return h.node.DropTable(r.Context(), fsm.DropTable{Name: r.PathValue("table"), Created: in.Created})
}

// machineEndpoint returns the endpoint of an operation on the state machine in the path.
func (h *Handler) machineEndpoint(action httpjson.MachineAction) endpoint {
	return operationEndpoint(h, func(r *http.Request, in httpjson.MachineOperation) error {
		if err := checkWritesTable(r, "change the state of"); err != nil {
			return err
		}
		in.Action, in.Machine = action, r.PathValue("table")
		return h.node.OperateMachine(r.Context(), in)
	})
}

// checkWritesTable returns an error unless an operator may also write all keys of the table in the path.
// Operate alone grants no access to data, and both a drop and a new TTL delete keys.
func checkWritesTable(r *http.Request, verb string) error {
	name := r.PathValue("table")
	if client := access.FromContext(r.Context()); !client.CanWrite(name, "") {
		action := fmt.Sprintf("%s table %.130q, which needs Operate and the right to write all its keys", verb, name)
		return codeDenied.errorf("%s", client.Denial(action))
	}
	return nil
}

// keysPath is the route of the keys and values of a table. A key is a query parameter, because browsers and
// proxies change path segments such as "..".
const keysPath = "/tables/{table}/keys"

// keysMethods are the methods of keysPath. GET includes HEAD.
var keysMethods = []string{http.MethodGet, http.MethodPut, http.MethodDelete}

// tableAction reports whether r is for tablePath or a route below it, and returns the segment after the table's name.
func tableAction(r *http.Request) (action string, ok bool) {
	rest, hasPrefix := strings.CutPrefix(r.URL.EscapedPath(), "/tables/")
	table, action, hasAction := strings.Cut(rest, "/")
	isRoute := !hasAction || slices.Contains([]string{"keys", "alter", "drop", "skip", "repair", "upgrade"}, action)
	return action, hasPrefix && isRoute && table != "" && table != "." && table != ".."
}

// serveKeys passes an authorized request to the table, which checks its parameters and limits its body.
func (h *Handler) serveKeys(w http.ResponseWriter, r *http.Request) error {
	if r.URL.Query().Has("watch") {
		return h.serveKeysWatch(w, r)
	}
	if r.Method == http.MethodPut {
		r.Body = limitBody(w, r, maxValueBodyBytes)
	}
	return h.node.ServeKeys(w, r, r.PathValue("table"))
}

// maxValueBodyBytes limits the JSON form of a value. It equals the limit of package replica.
const maxValueBodyBytes = 8 << 20

// serveKeysWatch serves a watch as one of the handler's event streams, which Close ends.
func (h *Handler) serveKeysWatch(w http.ResponseWriter, r *http.Request) error {
	release, err := h.admitStream(r, "close some watches")
	if err != nil {
		return err
	}
	defer release()

	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	stop := context.AfterFunc(h.ctx, cancel)
	defer stop()
	return h.node.ServeKeys(w, r.WithContext(ctx), r.PathValue("table"))
}
