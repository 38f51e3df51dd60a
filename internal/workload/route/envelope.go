package route

import (
	"errors"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

// The envelope is part of the cluster protocol.
const (
	// envelopeHeader has the fields below, encoded like a URL query.
	envelopeHeader = "Clusterkit-Route"
	// pathPrefix precedes the path, which may be empty or relative after http.StripPrefix.
	pathPrefix = "/route"

	fieldRoute      = "route"
	fieldKey        = "key"
	fieldVersion    = "version"
	fieldRemoteAddr = "remote"
	fieldRequestURI = "uri"
	fieldPattern    = "pattern"
	fieldPathValue  = "value"  // once for each wildcard of the pattern
	fieldForm       = "form"   // Request.PostForm, if middleware has parsed it
	fieldPreset     = "preset" // "Name:value", once for each response header that middleware has set
	fieldRole       = "role"
	fieldClient     = "client"
)

var errMalformedEnvelope = errors.New("the forwarded request has a malformed envelope: compare the nodes' releases")

// connectionHeaders apply to one connection; see RFC 9110, section 7.6.1. The entry node also responds to Expect.
var connectionHeaders = map[string]bool{
	"Connection": true, "Proxy-Connection": true, "Keep-Alive": true, "Te": true, "Trailer": true,
	"Transfer-Encoding": true, "Upgrade": true, "Expect": true,
}

// sealEnvelope prepares a request for the next node. The handler's response starts with the preset headers.
func sealEnvelope(r *httputil.ProxyRequest, to target, preset http.Header) {
	in, out := r.In, r.Out
	// A handler must see the same request on every node, so restore what ReverseProxy has removed.
	for name, values := range in.Header {
		if !connectionHeaders[name] {
			out.Header[name] = values
		}
	}
	out.Header.Del("Expect")
	frameBody(out)
	out.Trailer = in.Trailer // The server fills this map at the end of the body.
	// Each peer has its own transport, which ignores the host.
	out.URL = &url.URL{Scheme: "http", Host: "primary", Path: pathPrefix + in.URL.Path, RawQuery: in.URL.RawQuery}
	if in.URL.RawPath != "" {
		out.URL.RawPath = pathPrefix + in.URL.RawPath
	}

	var envelope strings.Builder
	add := func(field, value string) {
		envelope.WriteString(field)
		envelope.WriteByte('=')
		envelope.WriteString(url.QueryEscape(value))
		envelope.WriteByte('&')
	}
	add(fieldRoute, to.route)
	add(fieldKey, to.key)
	add(fieldVersion, strconv.FormatUint(to.version, 10))
	add(fieldRemoteAddr, in.RemoteAddr)
	add(fieldRequestURI, in.RequestURI)
	add(fieldPattern, in.Pattern)
	for _, name := range wildcards(in.Pattern) {
		add(fieldPathValue, in.PathValue(name))
	}
	if len(in.PostForm) > 0 {
		add(fieldForm, in.PostForm.Encode())
	}
	for name, values := range preset {
		for _, value := range values {
			add(fieldPreset, name+":"+value)
		}
	}
	if client := access.FromContext(in.Context()); client != nil {
		add(fieldRole, client.Identity().Role)
		add(fieldClient, client.Identity().Name)
	}
	out.Header[envelopeHeader] = []string{envelope.String()}
}

// openEnvelope changes a forwarded request back into the one that the entry node received. It returns the request's
// target, and the identity of its client, which is zero if the entry node has authenticated none.
// It adds the preset headers to response.
func openEnvelope(r *http.Request, response http.Header) (target, access.Identity, error) {
	fields, parseErr := url.ParseQuery(r.Header.Get(envelopeHeader))
	version, versionErr := strconv.ParseUint(fields.Get(fieldVersion), 10, 64)
	to := target{route: fields.Get(fieldRoute), key: fields.Get(fieldKey), version: version}
	names := wildcards(fields.Get(fieldPattern))
	values := fields[fieldPathValue]
	form, formErr := url.ParseQuery(fields.Get(fieldForm))
	if errors.Join(parseErr, versionErr, formErr) != nil || to.key == "" || len(names) != len(values) {
		return target{}, access.Identity{}, errMalformedEnvelope
	}

	r.Header.Del(envelopeHeader)
	r.URL.Path = strings.TrimPrefix(r.URL.Path, pathPrefix)
	r.URL.RawPath = strings.TrimPrefix(r.URL.RawPath, pathPrefix)
	r.RemoteAddr = fields.Get(fieldRemoteAddr)
	r.RequestURI = fields.Get(fieldRequestURI)
	r.Pattern = fields.Get(fieldPattern)
	r.TLS = nil // The client must not appear to have the certificate of the forwarding node.
	for i, name := range names {
		r.SetPathValue(name, values[i])
	}
	if len(form) > 0 {
		r.PostForm = form
	}
	for _, header := range fields[fieldPreset] {
		name, value, _ := strings.Cut(header, ":")
		response.Add(name, value)
	}
	return to, access.Identity{Role: fields.Get(fieldRole), Name: fields.Get(fieldClient)}, nil
}

// wildcards returns the names of the wildcards in a pattern of http.ServeMux.
func wildcards(pattern string) (names []string) {
	for segment := range strings.SplitSeq(pattern, "/") {
		if strings.HasPrefix(segment, "{") && segment != "{$}" {
			name, _, _ := strings.Cut(segment, ":") // Other routers allow a regular expression after the name.
			names = append(names, strings.Trim(name, "{}."))
		}
	}
	return names
}
