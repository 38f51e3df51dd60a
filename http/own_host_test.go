package http

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// addressedConn is a connection that has nothing but its addresses.
type addressedConn struct {
	net.Conn
	remote, local net.Addr
}

func (c addressedConn) RemoteAddr() net.Addr { return c.remote }
func (c addressedConn) LocalAddr() net.Addr  { return c.local }

func TestOwnHostOnly_AsksTheConnection(t *testing.T) {
	t.Parallel()
	tcp := func(remote, local string) net.Conn {
		return addressedConn{remote: netutil.TCPAddr(remote), local: netutil.TCPAddr(local)}
	}
	h := newHandlerWithAccess(nil, Access{OwnHostOnly: true})
	for name, tc := range map[string]struct {
		conn net.Conn
		want int
	}{
		"loopback":           {tcp("127.0.0.1:1", "127.0.1.1:80"), http.StatusOK},
		"IPv6 loopback":      {tcp("[::1]:1", "[::1]:80"), http.StatusOK},
		"mapped loopback":    {tcp("[::ffff:127.0.0.1]:1", "[::ffff:127.0.0.1]:80"), http.StatusOK},
		"own address":        {tcp("10.0.0.1:1", "10.0.0.1:80"), http.StatusOK},
		"own IPv6 address":   {tcp("[fd00::1]:1", "[fd00::1]:80"), http.StatusOK},
		"Unix socket":        {addressedConn{remote: &net.UnixAddr{}, local: &net.UnixAddr{}}, http.StatusOK},
		"other host":         {tcp("10.0.0.2:1", "10.0.0.1:80"), http.StatusForbidden},
		"other IPv6 host":    {tcp("[fd00::2]:1", "[fd00::1]:80"), http.StatusForbidden},
		"NAT to loopback":    {tcp("10.0.0.2:1", "127.0.0.1:80"), http.StatusForbidden},
		"unreadable address": {tcp("pipe", "pipe"), http.StatusForbidden},
		"unknown connection": {nil, http.StatusForbidden},
	} {
		r := httptest.NewRequest(http.MethodGet, "/data", nil)
		r.RemoteAddr = "127.0.0.1:1" // as middleware copies it from X-Forwarded-For
		if tc.conn != nil {
			r = r.WithContext(ConnContext(r.Context(), tc.conn))
		}
		enforced, direct := httptest.NewRecorder(), httptest.NewRecorder()
		h.Enforce(enforced, r, Requirement{})
		h.ServeHTTP(direct, r) // as in a server of the application
		if enforced.Code != tc.want || direct.Code != tc.want {
			t.Errorf("%s: Enforce gave %d and GET /data %d, want %d", name, enforced.Code, direct.Code, tc.want)
		}
	}
}

func TestCustomData_NeedsCredentials(t *testing.T) {
	t.Parallel()
	token := Access{Authorize: BearerTokens(testToken), Certificate: certificateInHeader}
	roles := Access{Policy: rolePolicy()}
	for name, tc := range map[string]struct {
		access  Access
		headers []string
		want    int
	}{
		"no token":           {token, nil, http.StatusUnauthorized},
		"wrong token":        {token, []string{"Authorization", "Bearer wrong"}, http.StatusUnauthorized},
		"withheld token":     {token, []string{access.HasTokenHeader, "true"}, http.StatusUnauthorized},
		"token":              {token, []string{"Authorization", "Bearer " + testToken}, http.StatusOK},
		"certificate":        {token, []string{"Test-Certificate", access.DefaultRole}, http.StatusOK},
		"role for one table": {roles, []string{"Authorization", "Bearer tenant"}, http.StatusForbidden},
		"role for all":       {roles, []string{"Authorization", "Bearer backup"}, http.StatusOK},
		"Insecure":           {Access{AllowAnyone: true}, nil, http.StatusOK},
	} {
		if w := get(newHandlerWithAccess(nil, tc.access), "/data", tc.headers...); w.Code != tc.want {
			t.Errorf("%s: got %d %s, want %d", name, w.Code, w.Body, tc.want)
		}
	}
}
