package endpoints

import (
	"net/http"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// serveTables serves GET /tables.
func (s server) serveTables(w http.ResponseWriter, r *http.Request) error {
	if _, err := s.handler.BootstrappedTopology(); err != nil {
		return err
	}
	report, err := s.tables.TableReport(r.Context())
	if err != nil {
		return err
	}
	return ckhttp.WriteOK(w, report)
}

// serveTable serves GET /tables/{table}.
func (s server) serveTable(w http.ResponseWriter, r *http.Request) error {
	if _, err := s.handler.BootstrappedTopology(); err != nil {
		return err
	}
	description, err := s.tables.DescribeTable(r.Context(), r.PathValue("table"))
	if err != nil {
		return err
	}
	if !ckhttp.MayReadErrors(r) {
		for i := range description.Replicas {
			description.Replicas[i].Problem = "" // An application's error may quote any key or command.
		}
	}
	return ckhttp.WriteOK(w, description)
}

func (s server) alterTable(r *http.Request, in tableapi.AlterRequest) error {
	if in == (tableapi.AlterRequest{}) {
		return ckhttp.MissingParameter(
			`one of the fields ttl, primary_only, wall_clock_ttl, reset_format and version is required: {"ttl":"2h"}`)
	}
	cmd := fsm.AlterTable{
		Name: r.PathValue("table"), PrimaryOnly: in.PrimaryOnly, WallClockTTL: in.WallClockTTL,
		ResetFormat: in.ResetFormat, Version: in.Version,
	}
	if in.TTL != nil {
		ttl, err := ckhttp.ParseTTL(in.TTL)
		if err != nil {
			return err
		}
		cmd.TTL = &ttl
	}
	return s.tables.AlterTable(r.Context(), cmd)
}

func (s server) dropTable(r *http.Request, in struct {
	Created uint64 `json:"created"`
}) error {
	return s.tables.DropTable(r.Context(), fsm.DropTable{Name: r.PathValue("table"), Created: in.Created})
}

// machineEndpoint returns the endpoint of an operation on the state machine in the path.
func (s server) machineEndpoint(action tableapi.MachineAction) ckhttp.ServeFunc {
	return ckhttp.OperationEndpoint(s.handler, func(r *http.Request, in tableapi.MachineOperation) error {
		in.Action, in.Machine = action, r.PathValue("table")
		return s.tables.OperateMachine(r.Context(), in)
	})
}

// serveKeys passes an authorized request to the table, which checks its parameters and limits its body.
func (s server) serveKeys(w http.ResponseWriter, r *http.Request) error {
	serve := func(w http.ResponseWriter, r *http.Request) error {
		return s.tables.ServeKeys(w, r, r.PathValue("table"))
	}
	if r.URL.Query().Has("watch") {
		return s.handler.ServeStream(w, r, serve)
	}
	if r.Method == http.MethodPut || r.Method == http.MethodPost {
		r.Body = ckhttp.LimitBody(w, r, maxValueBodyBytes)
	}
	return serve(w, r)
}

// serveCopy serves POST /tables/{table}/copy. Its parameters are in the query, because a prefix need not be UTF-8.
func (s server) serveCopy(w http.ResponseWriter, r *http.Request) error {
	from := r.URL.Query().Get("from")
	if from == "" {
		return ckhttp.MissingParameter("the parameter from is required: give the name of the table to read")
	}
	return s.tables.ServeCopy(w, r, from, r.PathValue("table"))
}

// serveImport serves POST /tables/{table}/import.
func (s server) serveImport(w http.ResponseWriter, r *http.Request) error {
	r.Body = ckhttp.LimitBody(w, r, tableapi.MaxImportBytes)
	return s.tables.ServeImport(w, r, r.PathValue("table"))
}

// maxValueBodyBytes limits the JSON form of a value, or of many keys. It equals the limit of package replica.
const maxValueBodyBytes = 8 << 20
