package http

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/streams"
	"github.com/skshohagmiah/clusterkit/topology"
)

// maxJSON bounds the body of an operation.
const maxJSON = 64 << 10

// operations lists the endpoints that change something: by POST alone.
func (h *Handler) operations() []route {
	return []route{
		{"/nodes/{id}/cordon", h.intent(topology.IntentCordon), nil},
		{"/nodes/{id}/uncordon", h.intent(topology.IntentNone), nil},
		{"/nodes/{id}/drain", h.intent(topology.IntentDrain), nil},
		{"/nodes/{id}/undrain", h.intent(topology.IntentNone), nil},
		{"/nodes/{id}/leave", h.intent(topology.IntentLeave), nil},
		{"/nodes/{id}/remove", change(h, h.removeNode), nil},
		{"/nodes/{id}/restart-intent", change(h, h.restartIntent), nil},
		{"/nodes/{id}/weight", change(h, h.setWeight), nil},
		{"/partitions/{id}/move", change(h, h.movePartition), nil},
		{"/partitions/{id}/reset", change(h, h.resetReplica), nil},
		{"/partitions/promote", change(h, h.promoteReplica), nil},
		{"/partitions/split", change(h, h.splitPartitions), nil},
		{"/settings", change(h, h.configure), nil},
		{"/rebalance", h.fixed(), nil},
		{"/rebalance/pause", change(h, h.pause), nil},
		{"/rebalance/resume", h.fixed(topology.ResumeMoves{}), nil},
		{"/rebalance/plan", h.plan, nil},
		{"/data", h.putData, []string{"key"}},
		{"/data/delete", change(h, h.deleteData), []string{"key"}},
		{streams.Path, h.stream, nil},
		{"/archive", h.restore, nil},
		{"/archive/export", h.export, nil},
	}
}

// noBody is for an operation that takes nothing.
type noBody struct{}

// change is the endpoint of an operation that takes a JSON object.
func change[In any](h *Handler, run func(*http.Request, In) error) endpoint {
	return func(w http.ResponseWriter, r *http.Request) error {
		var in In
		if err := decode(w, r, &in, maxJSON); err != nil {
			return err
		}
		return h.finish(w, run(r, in))
	}
}

// finish answers an operation: with the version that this node has applied, so
// that a caller can wait for it elsewhere.
func (h *Handler) finish(w http.ResponseWriter, err error) error {
	if err != nil {
		return err
	}
	return answer(w, map[string]uint64{"version": h.node.Topology().Version})
}

// body reads the body of a request, of at most so many bytes.
func body(w http.ResponseWriter, r *http.Request, most int64) ([]byte, error) {
	b, err := io.ReadAll(bounded(w, r, most))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return nil, codeBody.errorf("the body has more than %d bytes", most)
	} else if err != nil {
		return nil, codeBadRequest.errorf("the body cannot be read: %v", err)
	}
	return b, nil
}

// decode reads the JSON body of an operation, strictly: what is misspelt must
// not count as left out. An empty body is {}.
func decode(w http.ResponseWriter, r *http.Request, into any, most int64) error {
	in, err := body(w, r, most)
	if err != nil {
		return err
	}
	if len(bytes.TrimSpace(in)) == 0 {
		return nil
	}
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return codeMediaType.errorf("send the body as Content-Type: application/json")
	}
	d := json.NewDecoder(bytes.NewReader(in))
	d.DisallowUnknownFields()
	var wrong *json.UnmarshalTypeError
	switch err := d.Decode(into); {
	case errors.As(err, &wrong) && wrong.Field != "":
		return codeInvalid.errorf("the field %s must be a %s, not a %s", wrong.Field, wrong.Type, wrong.Value)
	case err != nil:
		return codeBadRequest.errorf("the body is not the JSON object that the endpoint takes: %v", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return codeBadRequest.errorf("something follows the JSON object")
	}
	return nil
}

// fixed is the endpoint of an operation that is always the same.
func (h *Handler) fixed(cmds ...topology.Command) endpoint {
	return change(h, func(r *http.Request, _ noBody) error { return h.node.Operate(r.Context(), cmds...) })
}

func (h *Handler) intent(i topology.NodeIntent) endpoint {
	return change(h, func(r *http.Request, _ noBody) error {
		return h.node.Operate(r.Context(), topology.SetIntent{Node: r.PathValue("id"), Intent: i})
	})
}

func (h *Handler) removeNode(r *http.Request, in struct {
	Force bool `json:"force"`
}) error {
	return h.node.Operate(r.Context(), topology.RemoveNode{Node: r.PathValue("id"), Force: in.Force})
}

func (h *Handler) restartIntent(r *http.Request, in struct {
	TTL *string `json:"ttl"`
}) error {
	if in.TTL == nil {
		return codeMissing.errorf(`the field ttl is required: {"ttl":"2m"}; "0s" calls it off`)
	}
	ttl, err := parseTTL(in.TTL)
	if err != nil {
		return err
	}
	return h.node.Operate(r.Context(), topology.ExpectRestart{Node: r.PathValue("id"), TTL: ttl})
}

func (h *Handler) setWeight(r *http.Request, in struct {
	Weight *int `json:"weight"`
}) error {
	if in.Weight == nil {
		return codeMissing.errorf(`the field weight is required: {"weight":3}; 0 gives it back to the node`)
	}
	return h.node.Operate(r.Context(), topology.SetWeight{Node: r.PathValue("id"), Weight: *in.Weight})
}

func (h *Handler) splitPartitions(r *http.Request, in struct {
	Count *int `json:"count"`
}) error {
	if in.Count == nil {
		return codeMissing.errorf(`the field count is required: twice the present number of partitions`)
	}
	return h.node.SplitPartitions(r.Context(), *in.Count)
}

func (h *Handler) configure(r *http.Request, in topology.SettingsDocument) error {
	s := in.Settings()
	if err := s.Validate(); err != nil {
		return codeInvalid.errorf("%v", err)
	}
	return h.node.Operate(r.Context(), topology.Configure{Settings: s})
}

func (h *Handler) movePartition(r *http.Request, in struct {
	From string `json:"from"`
	To   string `json:"to"`
}) error {
	if in.To == "" {
		return codeMissing.errorf(
			`the field to is required: {"from":"node-1","to":"node-2"}; without from the primary moves`)
	}
	return h.node.MovePartition(r.Context(), r.PathValue("id"), in.From, in.To)
}

func (h *Handler) resetReplica(r *http.Request, in struct {
	Node string `json:"node"`
}) error {
	if in.Node == "" {
		return codeMissing.errorf(`the field node is required: {"node":"node-2"}`)
	}
	return h.node.ResetReplica(r.Context(), r.PathValue("id"), in.Node)
}

func (h *Handler) promoteReplica(r *http.Request, in struct {
	Node       string   `json:"node"`
	Partitions []string `json:"partitions"`
}) error {
	if in.Node == "" {
		return codeMissing.errorf(
			`the field node is required: {"node":"node-2"}; with "partitions":["partition-3"] only these`)
	}
	return h.node.PromoteReplica(r.Context(), in.Node, in.Partitions...)
}

func (h *Handler) pause(r *http.Request, in struct {
	TTL    *string `json:"ttl"`
	Reason string  `json:"reason"`
}) error {
	ttl, err := parseTTL(in.TTL)
	if err != nil {
		return err
	}
	return h.node.Operate(r.Context(), topology.PauseMoves{
		Pause: topology.Pause{Reason: topology.PauseOperator, TTL: ttl, Note: in.Reason},
	})
}

// parseTTL reads the field ttl, a duration in Go's form; 0 when it is left out.
func parseTTL(text *string) (time.Duration, error) {
	if text == nil {
		return 0, nil
	}
	d, err := time.ParseDuration(*text)
	if err != nil || d < 0 {
		return 0, codeInvalid.errorf("the field ttl is %.40q: use a duration such as 90s, 2m or 1h30m", *text)
	}
	return d, nil
}

func (h *Handler) putData(w http.ResponseWriter, r *http.Request) error {
	key, err := required(r, "key")
	if err != nil {
		return err
	}
	value, err := body(w, r, topology.MaxDataValue)
	if err != nil {
		return err
	}
	return h.finish(w, h.node.Operate(r.Context(), topology.PutData{Key: key, Value: value}))
}

func (h *Handler) deleteData(r *http.Request, _ noBody) error {
	key, err := required(r, "key")
	if err != nil {
		return err
	}
	return h.node.Operate(r.Context(), topology.DeleteData{Key: key})
}
