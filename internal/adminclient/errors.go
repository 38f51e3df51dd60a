package adminclient

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// Error is an error response from the ClusterKit API.
type Error struct {
	Code    string `json:"code"`
	Message string `json:"message"`

	// Header is that of the response.
	Header http.Header `json:"-"`
}

func (e *Error) Error() string { return textcheck.Escape(e.Message) }

// IsResponse reports whether err is an error response from a node, rather than a transport error.
func IsResponse(err error) bool {
	var apiErr *Error
	return errors.As(err, &apiErr)
}

// HasCode reports whether err is an error response with the given code.
func HasCode(err error, code string) bool {
	apiErr, ok := errors.AsType[*Error](err)
	return ok && apiErr.Code == code
}

// temporaryCodes are the codes of the errors that another node, or a later attempt, may not return.
var temporaryCodes = []string{"not_ready", "no_leader", "unknown", "too_many_streams", "overloaded"}

// IsTemporary reports whether another node, or a later attempt, may succeed.
func (e *Error) IsTemporary() bool { return slices.Contains(temporaryCodes, e.Code) }

// UnreachableError means that a request got no response.
type UnreachableError struct {
	host  string
	Cause error
	// isAddrAtFault is false if the command has chosen the host itself, or has canceled the request.
	isAddrAtFault bool
}

func (e *UnreachableError) Error() string {
	if !e.isAddrAtFault {
		return fmt.Sprintf("no response from %s (%v)", e.host, e.Cause)
	}
	return fmt.Sprintf("%s cannot be reached: %v: set --addr or CLUSTERKIT_ADDR to the HTTP address of a running node",
		e.host, e.Cause)
}

func (e *UnreachableError) Unwrap() error { return e.Cause }

// MayHaveArrived reports whether the request had a connection, so that the node may have run it.
func (e *UnreachableError) MayHaveArrived() bool {
	opErr, ok := errors.AsType[*net.OpError](e.Cause)
	return !ok || opErr.Op != "dial"
}

// UnexpectedJSON describes, for NotAPIError, a response body that does not match the API's schema.
const UnexpectedJSON = "unexpected JSON"

// NotAPIError returns the error for a response that a ClusterKit node would never send.
// got describes that response.
func NotAPIError(u *url.URL, got string) error {
	return fmt.Errorf("%s is not a ClusterKit API: %s returned %s: use the HTTP address of a node, "+
		"including its path prefix if it has one", u.Host, u, got)
}
