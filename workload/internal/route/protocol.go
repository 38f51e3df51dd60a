package route

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/transport/keyed"
)

// protocol is what a client speaks on top of HTTP. It decides how the route reports an error.
type protocol uint8

const (
	plainHTTP     protocol = iota // The status has the error. A body cannot report one.
	eventStream                   // The body has no end, so the client reconnects after any.
	grpc                          // The trailers have the error.
	grpcWeb                       // The last message has the error.
	grpcWebText                   // Like grpcWeb, in base64.
	connectStream                 // The last message has the error.
	connectUnary                  // The status and a JSON body have the error.
)

// protocolOf returns the protocol of a body.
func protocolOf(header http.Header) protocol {
	switch contentType := header.Get("Content-Type"); {
	case strings.HasPrefix(contentType, "application/grpc-web-text"):
		return grpcWebText
	case strings.HasPrefix(contentType, "application/grpc-web"):
		return grpcWeb
	case strings.HasPrefix(contentType, "application/grpc"):
		return grpc
	case strings.HasPrefix(contentType, "application/connect+"):
		return connectStream
	case strings.HasPrefix(contentType, "text/event-stream"):
		return eventStream
	}
	return plainHTTP
}

// clientProtocol returns the protocol in which the sender of a request expects the response.
func clientProtocol(r *http.Request) protocol {
	switch p := protocolOf(r.Header); {
	case p != plainHTTP && p != eventStream:
		return p
	case r.Header.Get("Connect-Protocol-Version") != "" || r.URL.Query().Get("connect") == "v1":
		return connectUnary
	case keyed.IsEventSource(r):
		return eventStream
	}
	return plainHTTP
}

// hasMessages reports whether a body consists of the messages that parseMessage understands.
func (p protocol) hasMessages() bool { return p == grpc || p == grpcWeb || p == connectStream }

// failure is an error that the route itself reports to a client.
type failure struct {
	status int // a key of rpcCodes
	text   string
}

// The failures of a request that may have reached its handler.
var (
	failedUnknown = failure{http.StatusBadGateway, "the owner of the key failed or changed during the request: " +
		"it may have run, so repeat it only if it is idempotent"}
	failedDeadline = failure{http.StatusGatewayTimeout, "the deadline passed before the owner of the key responded: " +
		"the request may have run"}
	failedStream = failure{http.StatusServiceUnavailable, "a node stopped or the owner of the key changed: " +
		"open the stream again"}
)

// rpcCodes gives the code of gRPC and Connect for each status of a failure. Their clients would take both 502 and 503
// for Unavailable, and a retry policy would then repeat a call that may have run.
var rpcCodes = map[int]struct {
	number int
	name   string
}{
	http.StatusBadRequest:            {3, "invalid_argument"},
	http.StatusForbidden:             {7, "permission_denied"},
	http.StatusRequestEntityTooLarge: {8, "resource_exhausted"},
	http.StatusInternalServerError:   {13, "internal"},
	http.StatusBadGateway:            {2, "unknown"},
	http.StatusServiceUnavailable:    {14, "unavailable"},
	http.StatusGatewayTimeout:        {4, "deadline_exceeded"},
}

// respond writes the whole response to r.
func (f failure) respond(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	if f.status == http.StatusServiceUnavailable {
		header.Set("Retry-After", "1")
	}
	p := clientProtocol(r)
	if p == eventStream && !f.isTemporary() {
		p = plainHTTP // The status stops an EventSource, which would otherwise repeat its mistake forever.
	}
	switch p {
	case eventStream:
		// An EventSource reconnects after the end of a stream, but any other status closes it permanently. The stream
		// has only a comment. A "retry" field would replace the delay that the handler has set in an earlier stream.
		header.Del("Content-Length")
		header.Set("Content-Type", "text/event-stream")
		header.Set("Cache-Control", "no-store")
		w.WriteHeader(http.StatusOK)
		fmt.Fprintf(w, ": %d %s\n\n", f.status, strings.Join(strings.Fields(f.message()), " "))
	case grpc, grpcWeb, grpcWebText:
		// The status is in the header. A gRPC client retries only a call that has no header apart from its status.
		header.Set("Content-Type", r.Header.Get("Content-Type"))
		header.Set("Grpc-Status", f.grpcStatus())
		header.Set("Grpc-Message", f.grpcMessage())
		w.WriteHeader(http.StatusOK)
	case connectStream:
		header.Set("Content-Type", r.Header.Get("Content-Type"))
		f.endMessages(w, p)
	case connectUnary:
		header.Set("Content-Type", "application/json")
		status := f.status
		if status == http.StatusBadGateway {
			status = http.StatusInternalServerError // A client that loses the body would take 502 for Unavailable.
		}
		w.WriteHeader(status)
		_, _ = w.Write(f.connectError()) // Only the client could be told of an error.
	default:
		http.Error(w, f.message(), f.status)
	}
}

// isTemporary reports whether the same request may succeed later.
func (f failure) isTemporary() bool {
	return f.status == http.StatusBadGateway || f.status == http.StatusServiceUnavailable ||
		f.status == http.StatusGatewayTimeout
}

// endMessages ends a body for which hasMessages is true, after a complete message.
func (f failure) endMessages(w http.ResponseWriter, p protocol) {
	switch p {
	case grpc:
		header := w.Header()
		for name, value := range map[string][]string{
			"Grpc-Status": {f.grpcStatus()}, "Grpc-Message": {f.grpcMessage()}, "Grpc-Status-Details-Bin": nil,
		} {
			delete(header, name)
			header[http.TrailerPrefix+name] = value
		}
	case grpcWeb:
		writeMessage(w, flagTrailers,
			fmt.Appendf(nil, "grpc-status: %s\r\ngrpc-message: %s\r\n", f.grpcStatus(), f.grpcMessage()))
	case connectStream:
		writeMessage(w, flagEndStream, fmt.Appendf(nil, `{"error":%s}`, f.connectError()))
	}
}

func (f failure) message() string    { return "clusterkit: " + f.text }
func (f failure) grpcStatus() string { return strconv.Itoa(rpcCodes[f.status].number) }

// grpcMessage returns the message in the percent-encoding of gRPC.
func (f failure) grpcMessage() string {
	var encoded []byte
	for _, b := range []byte(f.message()) {
		if b < ' ' || b > '~' || b == '%' {
			encoded = fmt.Appendf(encoded, "%%%02X", b)
		} else {
			encoded = append(encoded, b)
		}
	}
	return string(encoded)
}

func (f failure) connectError() []byte {
	encoded, _ := json.Marshal(map[string]string{"code": rpcCodes[f.status].name, "message": f.message()})
	return encoded // A map of strings always encodes.
}

func writeMessage(w http.ResponseWriter, flags byte, content []byte) {
	head := binary.BigEndian.AppendUint32([]byte{flags}, uint32(len(content))) //#nosec G115 -- a short text
	_, _ = w.Write(append(head, content...))                                   // Only the client could be told.
}

// hasGRPCStatus reports whether a handler has set the status of its call, as a header or as a trailer.
func hasGRPCStatus(header http.Header) bool {
	return len(header["Grpc-Status"]) > 0 || len(header[http.TrailerPrefix+"Grpc-Status"]) > 0 ||
		len(header[http.TrailerPrefix+"grpc-status"]) > 0
}
