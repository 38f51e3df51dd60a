package tablehttp

import (
	"errors"
	"net/http"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

var (
	errMethodNotAllowed = errors.New("the method is not allowed")
	errPartlyWritten    = errors.New("only some keys were written")
)

// httpErrors maps errors to statuses and to codes, which are part of the interface. The first match applies.
var httpErrors = []struct {
	err    error
	status int
	code   string
}{
	{tableerr.ErrUnknown, http.StatusGatewayTimeout, "unknown_outcome"},
	{errPartlyWritten, http.StatusConflict, "partly_written"},
	{tableerr.ErrFull, http.StatusInsufficientStorage, "full"},
	{tableerr.ErrDamaged, http.StatusInternalServerError, "damaged"},
	{tableerr.ErrOverloaded, http.StatusTooManyRequests, "overloaded"},
	{tableerr.ErrTooManyWatches, http.StatusTooManyRequests, "overloaded"},
	{tableerr.ErrTooManyBytes, http.StatusTooManyRequests, "overloaded"},
	{tableerr.ErrDenied, http.StatusForbidden, "denied"},
	{tableerr.ErrTableDropped, http.StatusGone, "table_dropped"},
	{tableerr.ErrUnavailable, http.StatusServiceUnavailable, "unavailable"},
	{tableerr.ErrUnknownTable, http.StatusServiceUnavailable, "unavailable"},
	{tableerr.ErrNotFound, http.StatusNotFound, "not_found"},
	{tableerr.ErrConditionFailed, http.StatusPreconditionFailed, "condition_failed"},
	{tableerr.ErrTooLarge, http.StatusRequestEntityTooLarge, "too_large"},
	{codec.ErrTooLarge, http.StatusRequestEntityTooLarge, "too_large"},
	{tableerr.ErrKeyReused, http.StatusUnprocessableEntity, "idempotency_key_reused"},
	{tableerr.ErrCrossPartition, http.StatusBadRequest, "cross_partition"},
	{codec.ErrNeedsType, http.StatusConflict, "needs_type"},
	{codec.ErrNoJSON, http.StatusInternalServerError, "no_json"},
	{tableerr.ErrTypeMismatch, http.StatusInternalServerError, "type_mismatch"},
	{codec.ErrInvalidJSON, http.StatusBadRequest, "invalid_value"},
	{tableerr.ErrType, http.StatusBadRequest, "invalid_value"},
	{tableerr.ErrInvalid, http.StatusBadRequest, "invalid_request"},
	{access.ErrUnknownHost, http.StatusMisdirectedRequest, "misdirected"},
	{errMethodNotAllowed, http.StatusMethodNotAllowed, "method_not_allowed"},
}

type errorJSON struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

// maxMessageBytes limits the message of an error, which may repeat a part of the request. An error response does
// not count toward the client's limit, because it may have to report that limit.
const maxMessageBytes = 8 << 10

func describeError(err error) (status int, document errorJSON) {
	message := err.Error()
	message = strings.Clone(message[:min(len(message), maxMessageBytes)])
	for _, known := range httpErrors {
		if errors.Is(err, known.err) {
			return known.status, errorJSON{Code: known.code, Message: message}
		}
	}
	return http.StatusInternalServerError, errorJSON{Code: "internal", Message: message}
}

func writeError(w http.ResponseWriter, err error) {
	status, document := describeError(err)
	setRetryAfter(w, status)
	_ = writeJSON(w, status, document) // Two strings always have a JSON form.
}

// WriteAPIError sends an error in the form that all errors of the node's HTTP API have.
func WriteAPIError(w http.ResponseWriter, err error) {
	status, document := describeError(err)
	setRetryAfter(w, status)
	_ = writeJSON(w, status, map[string]errorJSON{"error": document}) // Strings always have a JSON form.
}

func setRetryAfter(w http.ResponseWriter, status int) {
	if status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", "1")
	}
}
