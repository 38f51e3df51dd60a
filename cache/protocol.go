package cache

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// protocolPrefix and the name of a cache form its stream protocol. The number is the version of these messages:
//
//	request:  operation (1) | hash of the value type (8, little-endian) | key
//	response: status (1) | body
const protocolPrefix = "clusterkit.cache.1/"

const (
	requestHeaderBytes = 9
	// maxErrorBytes limits the text of a loader's error, so that the response fits in a frame.
	maxErrorBytes = 16 << 10
)

type operation byte

const (
	opGet operation = iota + 1
	opInvalidate
)

type status byte

const (
	statusOK           status = iota + 1 // for opGet, the body is the encoded value
	statusLoadFailed                     // the body is a loadError in JSON
	statusNoOwner                        // the node does not own the key now
	statusIncompatible                   // the node has another value type, or does not understand the request
	statusTooLarge                       // the value does not fit in a frame
	statusUnreachable                    // the owner did not respond; this status is never sent
)

type request struct {
	operation operation
	typeHash  uint64
	key       string
}

func (r request) encode() []byte {
	b := make([]byte, 0, requestHeaderBytes+len(r.key))
	b = append(b, byte(r.operation))
	b = binary.LittleEndian.AppendUint64(b, r.typeHash)
	return append(b, r.key...)
}

// decodeRequest returns a request without an operation if b is too short.
func decodeRequest(b []byte) request {
	if len(b) < requestHeaderBytes {
		return request{}
	}
	return request{
		operation: operation(b[0]),
		typeHash:  binary.LittleEndian.Uint64(b[1:]),
		key:       string(b[requestHeaderBytes:]),
	}
}

// A response is immutable. The owner caches a value in this form, and shares it among all callers.
type response []byte

func newResponse(s status, body []byte) response { return slices.Concat([]byte{byte(s)}, body) }

func (r response) status() status {
	if len(r) == 0 || status(r[0]) < statusOK || status(r[0]) > statusUnreachable {
		return statusIncompatible
	}
	return status(r[0])
}

// hasResult reports whether r contains the result of a load.
func (r response) hasResult() bool { return r.status() == statusOK || r.status() == statusLoadFailed }

// result returns the encoded value or the loader's error. It requires hasResult.
func (r response) result(sentinels []error) ([]byte, error) {
	if r.status() == statusOK {
		return r[1:], nil
	}
	failure := &loadError{}
	if err := json.Unmarshal(r[1:], failure); err != nil {
		return nil, fmt.Errorf("the load failed with a malformed error: %w", err)
	}
	for _, sentinel := range sentinels {
		if slices.Contains(failure.Matches, sentinel.Error()) {
			failure.wrapped = append(failure.wrapped, sentinel)
		}
	}
	return nil, failure
}

// loadError is the part of a loader's error that can cross the network. Local callers also get this form, so that
// error handling that works on one node also works in a cluster.
type loadError struct {
	Text string `json:"text"`
	// Matches has the text of each sentinel error that the original error matches.
	Matches []string `json:"matches,omitempty"`
	wrapped []error
}

func (e *loadError) Error() string   { return e.Text }
func (e *loadError) Unwrap() []error { return e.wrapped }

func failureResponse(err error, sentinels []error) response {
	text := err.Error()
	failure := loadError{Text: text[:min(len(text), maxErrorBytes)]}
	for _, sentinel := range sentinels {
		if errors.Is(err, sentinel) {
			failure.Matches = append(failure.Matches, sentinel.Error())
		}
	}
	body, _ := json.Marshal(failure) // Strings always have a JSON form.
	return newResponse(statusLoadFailed, body)
}
