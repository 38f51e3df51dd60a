package http

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"io"
	"mime"
	"net/http"
	"reflect"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/duration"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// MaxJSON limits the request body of an operation, in bytes.
const MaxJSON = 64 << 10

// operationRoutes returns the POST routes. All of them require permission.
func (h *Handler) operationRoutes() []Endpoint {
	return []Endpoint{
		Post("/nodes/{id}/cordon", PermOperate, h.intentEndpoint(topology.IntentCordon)),
		Post("/nodes/{id}/uncordon", PermOperate, h.intentEndpoint(topology.IntentNone)),
		Post("/nodes/{id}/drain", PermOperate, h.intentEndpoint(topology.IntentDrain)),
		Post("/nodes/{id}/leave", PermOperate, h.intentEndpoint(topology.IntentLeave)),
		Post("/nodes/{id}/remove", PermOperate, OperationEndpoint(h, h.removeNode)),
		Post("/nodes/{id}/restart-intent", PermOperate, OperationEndpoint(h, h.restartIntent)),
		Post("/nodes/{id}/weight", PermOperate, OperationEndpoint(h, h.setWeight)),
		Post("/partitions/{id}/move", PermOperate, OperationEndpoint(h, h.movePartition)),
		Post("/partitions/{id}/unpin", PermOperate, OperationEndpoint(h, h.unpinPartition)),
		Post("/partitions/{id}/reset", PermOperate, OperationEndpoint(h, h.resetReplica)),
		Post("/partitions/promote", PermOperate, OperationEndpoint(h, h.promoteReplica)),
		Post("/partitions/split", PermOperate, OperationEndpoint(h, h.splitPartitions)),
		Post("/settings", PermOperate, OperationEndpoint(h, h.configure)),
		Post("/upgrade", PermOperate, OperationEndpoint(h, h.raiseClusterVersion)),
		Post("/rebalance", PermOperate, h.CommandEndpoint()),
		Post("/rebalance/pause", PermOperate, OperationEndpoint(h, h.pause)),
		Post("/rebalance/resume", PermOperate, h.CommandEndpoint(fsm.ResumeMoves{})),
		Post("/rebalance/plan", PermOperate, h.servePlan),
		Post("/data", PermOperate, h.putData, "key", "if_version"),
		Post("/data/delete", PermOperate, OperationEndpoint(h, h.deleteData), "key"),
		Post(streams.Path, PermData, h.serveStreamUpgrade),
		Post(streams.TunnelPath, PermData, h.serveForward, "node", "service"),
		Post("/backup/begin", PermImport, h.beginRestore),
		Post("/backup/store", PermImport, h.withStore(func(s *StoreEndpoints) ServeFunc { return s.Restore })),
		Post("/backup/store/export", PermExport, h.withStore(func(s *StoreEndpoints) ServeFunc { return s.Export })),
		// An unfinished restore is in the topology, so it can outlast the last node with tables.
		Post("/backup/discard", PermOperate, h.CommandEndpoint(fsm.DiscardRestore{})),
	}
}

// NoBody is the input type of an operation without arguments.
type NoBody struct{}

// OperationEndpoint returns an endpoint that decodes the JSON body into an In and calls run.
func OperationEndpoint[In any](h *Handler, run func(*http.Request, In) error) ServeFunc {
	return func(w http.ResponseWriter, r *http.Request) error {
		var in In
		if err := DecodeJSON(w, r, &in, MaxJSON); err != nil {
			return err
		}
		return h.WriteOperationResult(w, run(r, in))
	}
}

// WriteOperationResult returns err if it is not nil. Otherwise it responds with the topology version
// that this node has applied, so that the client can wait for that version on other nodes.
func (h *Handler) WriteOperationResult(w http.ResponseWriter, err error) error {
	if err != nil {
		return err
	}
	return WriteOK(w, map[string]uint64{"version": h.node.Topology().Version})
}

// readBody reads the request body. It fails if the body is larger than maxBytes.
func readBody(w http.ResponseWriter, r *http.Request, maxBytes int64) ([]byte, error) {
	b, err := io.ReadAll(LimitBody(w, r, maxBytes))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, codeBodyTooLarge.errorf("the body has more than %d bytes", maxBytes)
	}
	if err != nil {
		return nil, codeBadRequest.errorf("cannot read the body: %v", err)
	}
	return b, nil
}

// DecodeJSON decodes the request body. It rejects unknown fields, so that a misspelled field is not
// treated as omitted, and also repeated names and invalid UTF-8. An empty body is equivalent to {}.
func DecodeJSON(w http.ResponseWriter, r *http.Request, into any, maxBytes int64) error {
	body, err := readBody(w, r, maxBytes)
	if err != nil {
		return err
	}
	if len(bytes.TrimSpace(body)) == 0 {
		return nil
	}
	mediaType, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil || mediaType != "application/json" {
		return codeMediaType.errorf("unsupported content type: send Content-Type: application/json")
	}
	var typeErr *json.UnmarshalTypeError
	err = jsonv2.Unmarshal(body, into, json.DefaultOptionsV1(), jsonv2.RejectUnknownMembers(true),
		jsontext.AllowDuplicateNames(false), jsontext.AllowInvalidUTF8(false))
	switch {
	case errors.As(err, &typeErr) && typeErr.Field != "":
		return codeInvalidParam.errorf("the field %s must be %s, but is a JSON %s",
			typeErr.Field, describeJSONType(typeErr.Type), typeErr.Value)
	case err != nil:
		return codeBadRequest.errorf("invalid JSON body: %v", err)
	}
	return nil
}

// CommandEndpoint returns an endpoint that takes no arguments and commits cmds.
func (h *Handler) CommandEndpoint(cmds ...fsm.Command) ServeFunc {
	return OperationEndpoint(h, func(r *http.Request, _ NoBody) error { return h.node.Operate(r.Context(), cmds...) })
}

// intentEndpoint returns an endpoint that sets the intent of the node named in the path.
func (h *Handler) intentEndpoint(intent topology.NodeIntent) ServeFunc {
	return OperationEndpoint(h, func(r *http.Request, _ NoBody) error {
		return h.node.Operate(r.Context(), fsm.SetIntent{Node: r.PathValue("id"), Intent: intent})
	})
}

func (h *Handler) removeNode(r *http.Request, in struct {
	Force bool `json:"force"`
}) error {
	return h.node.Operate(r.Context(), fsm.RemoveNode{Node: r.PathValue("id"), Force: in.Force})
}

func (h *Handler) restartIntent(r *http.Request, in struct {
	TTL *string `json:"ttl"`
}) error {
	if in.TTL == nil {
		return codeMissingParam.errorf(`the field ttl is required: {"ttl":"2m"}; "0s" cancels the announced restart`)
	}
	ttl, err := ParseTTL(in.TTL)
	if err != nil {
		return err
	}
	return h.node.Operate(r.Context(), fsm.ExpectRestart{Node: r.PathValue("id"), TTL: ttl})
}

func (h *Handler) setWeight(r *http.Request, in struct {
	Weight *int `json:"weight"`
}) error {
	if in.Weight == nil {
		return codeMissingParam.errorf(`the field weight is required: {"weight":3}; 0 restores the node's own weight`)
	}
	return h.node.Operate(r.Context(), fsm.SetWeight{Node: r.PathValue("id"), Weight: *in.Weight})
}

func (h *Handler) splitPartitions(r *http.Request, in struct {
	Count *int `json:"count"`
}) error {
	if in.Count == nil {
		return codeMissingParam.errorf(`the field count is required: twice the current number of partitions`)
	}
	return h.node.SplitPartitions(r.Context(), *in.Count)
}

func (h *Handler) configure(r *http.Request, in api.SettingsDocument) error {
	s := in.Settings()
	if err := s.Validate(); err != nil {
		return codeInvalidParam.errorf("%v", err)
	}
	return h.node.Operate(r.Context(), fsm.Configure{Settings: s})
}

func (h *Handler) movePartition(r *http.Request, in struct {
	From string `json:"from"`
	To   string `json:"to"`
}) error {
	if in.To == "" {
		return codeMissingParam.errorf(
			`the field to is required: {"from":"node-1","to":"node-2"}; from defaults to the primary`)
	}
	return h.node.MovePartition(r.Context(), r.PathValue("id"), in.From, in.To)
}

func (h *Handler) unpinPartition(r *http.Request, _ NoBody) error {
	return h.node.UnpinPartition(r.Context(), r.PathValue("id"))
}

func (h *Handler) resetReplica(r *http.Request, in struct {
	Node string `json:"node"`
}) error {
	if in.Node == "" {
		return codeMissingParam.errorf(`the field node is required: {"node":"node-2"}`)
	}
	return h.node.ResetReplica(r.Context(), r.PathValue("id"), in.Node)
}

func (h *Handler) promoteReplica(r *http.Request, in struct {
	Node       string   `json:"node"`
	Partitions []string `json:"partitions"`
}) error {
	if in.Node == "" {
		return codeMissingParam.errorf(
			`the field node is required: {"node":"node-2"}; add "partitions":["partition-3"] to select partitions`)
	}
	return h.node.PromoteReplica(r.Context(), in.Node, in.Partitions...)
}

func (h *Handler) pause(r *http.Request, in struct {
	TTL    *string `json:"ttl"`
	Reason string  `json:"reason"`
}) error {
	ttl, err := ParseTTL(in.TTL)
	if err != nil {
		return err
	}
	return h.node.Operate(r.Context(), fsm.PauseMoves{
		Pause: topology.Pause{Reason: topology.PauseOperator, TTL: ttl, Note: in.Reason},
	})
}

// ParseTTL parses the ttl field with duration.Parse. It returns 0 if the field is omitted.
func ParseTTL(text *string) (time.Duration, error) {
	if text == nil {
		return 0, nil
	}
	d, err := duration.Parse(*text)
	if err != nil || d < 0 {
		return 0, codeInvalidParam.errorf("the field ttl is %.40q: use a duration such as 90s, 2m or 1h30m", *text)
	}
	return d, nil
}

func (h *Handler) putData(w http.ResponseWriter, r *http.Request) error {
	key, err := requiredParam(r, "key")
	if err != nil {
		return err
	}
	value, err := readBody(w, r, topology.MaxDataValue)
	if err != nil {
		return err
	}
	put := fsm.PutData{Key: key, Value: value}
	if query := r.URL.Query(); query.Has("if_version") {
		version, err := strconv.ParseUint(query.Get("if_version"), 10, 64)
		if err != nil {
			return codeInvalidParam.errorf("if_version is invalid: give the key's version, or 0 if it must not exist")
		}
		put.IfVersion = &version
	}
	return h.WriteOperationResult(w, h.node.Operate(r.Context(), put))
}

func (h *Handler) deleteData(r *http.Request, _ NoBody) error {
	key, err := requiredParam(r, "key")
	if err != nil {
		return err
	}
	return h.node.Operate(r.Context(), fsm.DeleteData{Key: key})
}

// describeJSONType names the JSON value that decodes into t, with its article, such as "an integer".
func describeJSONType(t reflect.Type) string {
	zero := reflect.Zero(t)
	switch {
	case zero.CanInt():
		return "an integer"
	case zero.CanUint():
		return "a non-negative integer"
	case zero.CanFloat():
		return "a number"
	case t.Kind() == reflect.Bool:
		return "a boolean"
	case t.Kind() == reflect.String:
		return "a string"
	case t.Kind() == reflect.Slice:
		return "an array"
	default:
		return "an object"
	}
}

// raiseClusterVersion serves POST /upgrade. The request must name the version, because the operation cannot be undone.
func (h *Handler) raiseClusterVersion(r *http.Request, in struct {
	ClusterVersion *int `json:"cluster_version"`
}) error {
	if in.ClusterVersion == nil {
		return codeMissingParam.errorf(
			`the field cluster_version is required: {"cluster_version":13}; GET /status shows the highest possible one`)
	}
	return h.node.Operate(r.Context(), fsm.RaiseClusterVersion{To: *in.ClusterVersion})
}
