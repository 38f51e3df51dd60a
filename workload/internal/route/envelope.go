package route

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

// The envelope is part of the cluster protocol.
const (
	// envelopeHeader has the fields below, encoded like a URL query. An empty field is omitted.
	// For its meaning in a response, see linkWriter.
	envelopeHeader = "Clusterkit-Route"
	// pathPrefix precedes the path, which may be empty or relative after http.StripPrefix.
	pathPrefix = "/route"
	// stopPath is the path of the request of passStopOn. Its query is the fieldID of the request to cancel.
	stopPath = "/stop"

	fieldID      = "id"
	fieldRoute   = "route"
	fieldKey     = "key"
	fieldAttempt = "attempt"
	fieldVersion = "version"
	fieldReturn  = "return" // present if the sender can take the request back

	fieldMethod     = "method"
	fieldProto      = "proto" // omitted for HTTP/2
	fieldHost       = "host"
	fieldURLScheme  = "scheme"
	fieldURLHost    = "authority"
	fieldRemoteAddr = "remote"
	fieldRequestURI = "uri"
	fieldLength     = "length" // Request.ContentLength
	fieldClose      = "close"  // present if Request.Close is set
	fieldPattern    = "pattern"
	fieldPathValue  = "value"  // "name=value" with the name escaped, once for each wildcard of the pattern
	fieldForm       = "form"   // Request.PostForm after a "?", if middleware has parsed it
	fieldHeader     = "header" // "Name:value", once for each request header that needs the envelope
	fieldPreset     = "preset" // "Name:value", once for each response header that middleware has set

	fieldRole        = "role"
	fieldClient      = "client"
	fieldTimeout     = "timeout" // the nanoseconds until the deadline, because the clocks of two nodes may differ
	fieldTraceParent = "traceparent"
	fieldTraceState  = "tracestate"
	fieldBaggage     = "baggage"
)

// In a response, the first value of envelopeHeader says why the owner has sent the header; see linkWriter.
const (
	sentNoStatus = ":no-status" // The handler has returned without writing anything.
	sentWhole    = ":whole"     // The response is complete, and its body has at most shortResponseBytes.
	sentLong     = ":long"      // The body has outgrown shortResponseBytes.
	sentFlushed  = ":flushed"   // The handler has flushed the beginning of the body.
	sentHeader   = ":header"    // The handler has flushed only the header.
	// returnedPrefix begins the value in the response that returns a request. The version of the receiver's topology
	// follows.
	returnedPrefix = ":returned="

	// shortResponseBytes is how much of a body the owner holds back with the header.
	shortResponseBytes = 4 << 10
)

var errMalformedEnvelope = errors.New("the forwarded request has a malformed envelope: compare the nodes' releases")

// linkHeaders are the headers that the connection between two nodes would act on; see RFC 9110, section 7.6.1.
// Those of the client and the handler therefore travel in the envelope.
var linkHeaders = map[string]bool{
	"Connection": true, "Proxy-Connection": true, "Keep-Alive": true, "Te": true, "Trailer": true,
	"Transfer-Encoding": true, "Upgrade": true, "Expect": true, "Content-Length": true, envelopeHeader: true,
	"Idempotency-Key": true, "X-Idempotency-Key": true, // See sealEnvelope.
}

// needsEnvelope reports whether the connection between two nodes would act on a header, or change its name.
func needsEnvelope(name string) bool {
	return linkHeaders[name] || name != http.CanonicalHeaderKey(name)
}

// hasControlCharacter reports whether a transport may refuse the value of a header. Middleware can set any value.
func hasControlCharacter(value string) bool { return strings.ContainsFunc(value, unicode.IsControl) }

// sealEnvelope returns the request for the next node, without a body. The handler's response starts with the preset
// headers. The request ends with ctx.
//
// The request is always a POST without an idempotency key. When a connection fails, http.Transport may send a request
// again if it looks idempotent, although the handler may have run. The method also decides how a body is framed, so
// the client must not choose it.
func sealEnvelope(ctx context.Context, in *http.Request, to target, preset http.Header) *http.Request {
	var fields envelopeFields
	fields.text.Grow(256)
	fields.add(fieldID, to.id)
	fields.add(fieldRoute, to.route)
	fields.add(fieldKey, to.key)
	fields.add(fieldAttempt, to.attemptID)
	fields.add(fieldVersion, strconv.FormatUint(to.version, 10))
	if to.isReturnable {
		fields.add(fieldReturn, "1")
	}
	fields.addRequest(in)
	fields.addContext(in.Context())
	for name, values := range preset {
		fields.addHeader(fieldPreset, name, values)
	}

	header := make(http.Header, len(in.Header)+2)
	header["User-Agent"] = noUserAgent
	for name, values := range in.Header {
		if needsEnvelope(name) || slices.ContainsFunc(values, hasControlCharacter) {
			fields.addHeader(fieldHeader, name, values)
		} else {
			header[name] = values
		}
	}
	if asksForUpgrade(in) {
		header["Connection"], header["Upgrade"] = []string{"Upgrade"}, in.Header["Upgrade"]
	}
	header[envelopeHeader] = []string{fields.text.String()}

	// Each peer has its own transports, which ignore the host.
	address := &url.URL{Scheme: "http", Host: "primary", Path: pathPrefix + in.URL.Path, RawQuery: in.URL.RawQuery}
	if in.URL.RawPath != "" {
		address.RawPath = pathPrefix + in.URL.RawPath
	}
	// The server fills in.Trailer at the end of the body.
	return (&http.Request{Method: http.MethodPost, URL: address, Header: header, Trailer: in.Trailer}).WithContext(ctx)
}

// noUserAgent keeps the transport from adding its own.
var noUserAgent = []string{""}

func asksForUpgrade(r *http.Request) bool { return r.ProtoMajor == 1 && r.Header.Get("Upgrade") != "" }

// envelopeFields builds the value of envelopeHeader.
type envelopeFields struct{ text strings.Builder }

func (f *envelopeFields) add(field, value string) {
	if value != "" {
		f.text.WriteString(field)
		f.text.WriteByte('=')
		f.text.WriteString(url.QueryEscape(value))
		f.text.WriteByte('&')
	}
}

func (f *envelopeFields) addHeader(field, name string, values []string) {
	for _, value := range values {
		f.add(field, name+":"+value)
	}
}

func (f *envelopeFields) addRequest(r *http.Request) {
	f.add(fieldMethod, r.Method)
	if r.ProtoMajor != 2 {
		f.add(fieldProto, r.Proto)
	}
	f.add(fieldHost, r.Host)
	f.add(fieldURLScheme, r.URL.Scheme)
	f.add(fieldURLHost, r.URL.Host)
	f.add(fieldRemoteAddr, r.RemoteAddr)
	f.add(fieldRequestURI, r.RequestURI)
	if r.ContentLength != 0 {
		f.add(fieldLength, strconv.FormatInt(r.ContentLength, 10))
	}
	if r.Close {
		f.add(fieldClose, "1")
	}
	f.add(fieldPattern, r.Pattern)
	for name := range wildcards(r.Pattern) {
		f.add(fieldPathValue, url.QueryEscape(name)+"="+r.PathValue(name))
	}
	if r.PostForm != nil {
		f.add(fieldForm, "?"+r.PostForm.Encode())
	}
}

// addContext adds the owner's deadline, and the values that handlerValues leaves visible.
func (f *envelopeFields) addContext(ctx context.Context) {
	if client := access.FromContext(ctx); client != nil {
		f.add(fieldRole, client.Identity().Role)
		f.add(fieldClient, client.Identity().Name)
	}
	if deadline, ok := ctx.Deadline(); ok {
		timeout := time.Until(deadline) - responseMargin(ctx)
		f.add(fieldTimeout, strconv.FormatInt(max(1, int64(timeout)), 10))
	}
	if trace.SpanContextFromContext(ctx).IsValid() {
		carrier := make(propagation.MapCarrier)
		propagation.TraceContext{}.Inject(ctx, carrier)
		f.add(fieldTraceParent, carrier[fieldTraceParent])
		f.add(fieldTraceState, carrier[fieldTraceState])
	}
	if members := baggage.FromContext(ctx); members.Len() > 0 {
		f.add(fieldBaggage, members.String())
	}
}

// envelope is what a node learns from the envelope of a forwarded request.
type envelope struct {
	// request is the request that the entry node received. Its context has the trace, but neither of the next two.
	request *http.Request
	client  access.Identity // zero if the entry node has authenticated none
	timeout time.Duration   // zero if the request has no deadline
	to      target
	preset  http.Header
	tracing propagation.MapCarrier // nil if the request has neither a span nor baggage
}

// openEnvelope reverses sealEnvelope. The server still needs the fields of r, so it changes only its URL and header.
func openEnvelope(r *http.Request) (envelope, error) {
	fields := r.Header.Get(envelopeHeader)
	maps.DeleteFunc(r.Header, func(name string, _ []string) bool { return linkHeaders[name] })
	r.URL.Path = strings.TrimPrefix(r.URL.Path, pathPrefix)
	r.URL.RawPath = strings.TrimPrefix(r.URL.RawPath, pathPrefix)
	r = r.WithContext(r.Context())
	r.Method, r.Host, r.RemoteAddr, r.RequestURI, r.ContentLength, r.Close = "", "", "", "", 0, false

	e := envelope{request: r, preset: make(http.Header)}
	for field := range strings.SplitSeq(fields, "&") {
		name, escaped, _ := strings.Cut(field, "=")
		value, err := url.QueryUnescape(escaped)
		if err != nil || e.set(name, value) != nil {
			return envelope{}, errMalformedEnvelope
		}
	}
	if e.to.key == "" || e.to.version == 0 {
		return envelope{}, errMalformedEnvelope
	}

	r.TransferEncoding = nil
	if r.ProtoMajor == 1 && r.ContentLength < 0 {
		r.TransferEncoding = []string{"chunked"}
	} else if r.ProtoMajor == 1 && r.ContentLength == 0 {
		r.Body = http.NoBody
	}
	if e.tracing != nil {
		ctx := propagation.TraceContext{}.Extract(r.Context(), e.tracing)
		e.request = r.WithContext(propagation.Baggage{}.Extract(ctx, e.tracing))
	}
	return e, nil
}

// set applies one field. It ignores an unknown one, which a later release may have added.
func (e *envelope) set(field, value string) (err error) {
	r := e.request
	switch field {
	case fieldID:
		e.to.id = value
	case fieldRoute:
		e.to.route = value
	case fieldAttempt:
		e.to.attemptID = value
	case fieldKey:
		e.to.key = value
	case fieldVersion:
		e.to.version, err = strconv.ParseUint(value, 10, 64)
	case fieldReturn:
		e.to.isReturnable = true
	case fieldMethod:
		r.Method = value
	case fieldProto:
		r.Proto = value
		r.ProtoMajor, r.ProtoMinor, _ = http.ParseHTTPVersion(value)
	case fieldHost:
		r.Host = value
	case fieldURLScheme:
		r.URL.Scheme = value
	case fieldURLHost:
		r.URL.Host = value
	case fieldRemoteAddr:
		r.RemoteAddr = value
	case fieldRequestURI:
		r.RequestURI = value
	case fieldLength:
		r.ContentLength, err = strconv.ParseInt(value, 10, 64)
	case fieldClose:
		r.Close = true
	case fieldPattern:
		r.Pattern = value
	case fieldPathValue:
		name, text, _ := strings.Cut(value, "=")
		name, err = url.QueryUnescape(name)
		r.SetPathValue(name, text)
	case fieldForm:
		r.PostForm, err = url.ParseQuery(strings.TrimPrefix(value, "?"))
		_ = r.ParseForm() // This fills Form without a read. The middleware has seen the same error, if any.
	case fieldHeader:
		addHeaderLine(r.Header, value)
	case fieldPreset:
		addHeaderLine(e.preset, value)
	case fieldRole:
		e.client.Role = value
	case fieldClient:
		e.client.Name = value
	case fieldTimeout:
		e.timeout, err = time.ParseDuration(value + "ns")
	case fieldTraceParent, fieldTraceState, fieldBaggage:
		if e.tracing == nil {
			e.tracing = make(propagation.MapCarrier)
		}
		e.tracing[field] = value
	}
	return err
}

// addHeaderLine adds a line of the form "Name:value". A name alone stands for the value nil, with which a handler
// suppresses an automatic header such as Date.
func addHeaderLine(header http.Header, line string) {
	if name, value, hasValue := strings.Cut(line, ":"); hasValue {
		header[name] = append(header[name], value)
	} else {
		header[name] = nil
	}
}
