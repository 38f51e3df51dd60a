package cache

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
)

// protocolPrefix and the name of a cache form its stream protocol. The number is the version of these messages:
//
//	request:  operation (1) | hash of the value type (8, little-endian) | key
//	response: status (1) | body
//	item:     type hash (8) | nanoseconds to live, or 0 (8) | key size (4) | value size (4) | key | value
const protocolPrefix = "clusterkit.cache.1/"

const (
	requestHeaderBytes = 9
	itemHeaderBytes    = 24
	// batchBytes is the size at which a response takes no more items. Gets share the connection.
	batchBytes = 256 << 10
	// maxErrorBytes limits the text of a loader's error, so that the response fits in a frame.
	maxErrorBytes = 16 << 10
)

type operation byte

const (
	opGet operation = iota + 1
	opInvalidate
	opGetNested // opGet for a loader
	opLoad      // the owner asks a node to run its loader, because the owner has another value type
	opFetch     // a new owner asks for the next items of the previous term, which takes the place of the key
)

type status byte

const (
	statusOK           status = iota + 1 // for opGet, the body is the encoded value
	statusLoadFailed                     // the body is a loadError in JSON
	statusNoOwner                        // the node does not own the key now
	statusIncompatible                   // the node lacks the cache or the value type, or cannot parse the request
	statusTooLarge                       // the value does not fit in a frame
	statusUnreachable                    // the owner, or the node that loads for it, did not respond
	statusMoving                         // the key is changing its owner, so the request may soon succeed
	statusCount
)

type request struct {
	operation operation
	typeHash  uint64
	key       string
}

func (r request) entryID() entryID { return entryID{key: r.key, typeHash: r.typeHash} }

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

const termFormat = "%d/%d"

func fetchRequest(t term) request {
	return request{operation: opFetch, key: fmt.Sprintf(termFormat, t.partition, t.epoch)}
}

// term returns the argument of opFetch.
func (r request) term() (t term, ok bool) {
	_, err := fmt.Sscanf(r.key, termFormat, &t.partition, &t.epoch)
	return t, err == nil && t.partition >= 0
}

// encodeItems returns a response with about batchBytes of the first items, and the number of items that it has used.
// It skips those that have expired, and those that may not fit in a frame.
func encodeItems(items []item, now time.Time) (r response, used int) {
	r = newResponse(statusOK, nil)
	for ; used < len(items) && len(r) < batchBytes; used++ {
		it := items[used]
		var lifetime time.Duration
		if !it.expires.IsZero() {
			if lifetime = it.expires.Sub(now); lifetime <= 0 {
				continue
			}
		}
		if batchBytes+itemHeaderBytes+len(it.id.key)+len(it.value) > rpc.MaxPayload {
			continue
		}
		r = binary.LittleEndian.AppendUint64(r, it.id.typeHash)
		r = binary.LittleEndian.AppendUint64(r, uint64(lifetime))       //#nosec G115 -- not negative
		r = binary.LittleEndian.AppendUint32(r, uint32(len(it.id.key))) //#nosec G115 -- below MaxPayload
		r = binary.LittleEndian.AppendUint32(r, uint32(len(it.value)))  //#nosec G115 -- below MaxPayload
		r = append(append(r, it.id.key...), it.value...)
	}
	return r, used
}

// decodeItems returns the complete items in the body of a response, whose values refer to it. Their lifetimes count
// from the time of the request, so that a copy never extends them.
func decodeItems(body []byte, requested time.Time) (items []item) {
	for len(body) >= itemHeaderBytes {
		it := item{id: entryID{typeHash: binary.LittleEndian.Uint64(body)}}
		if lifetime := binary.LittleEndian.Uint64(body[8:]); lifetime != 0 {
			it.expires = requested.Add(time.Duration(lifetime)) //#nosec G115 -- an overflow expires the item
		}
		keyEnd := uint64(binary.LittleEndian.Uint32(body[16:]))
		end := keyEnd + uint64(binary.LittleEndian.Uint32(body[20:]))
		if body = body[itemHeaderBytes:]; end > uint64(len(body)) {
			break
		}
		it.id.key, it.value, body = string(body[:keyEnd]), body[keyEnd:end], body[end:]
		items = append(items, it)
	}
	return items
}

// A response is immutable. The owner caches a value in this form, and shares it among all callers.
type response []byte

func newResponse(s status, body []byte) response { return slices.Concat([]byte{byte(s)}, body) }

func (r response) status() status {
	if len(r) == 0 || status(r[0]) < statusOK || status(r[0]) >= statusCount {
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
