package listen

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
)

// TestStart_LogsWhoMayOperate checks that a node logs nothing about access when its API is safe, and
// warns when the API is open or the token travels unencrypted.
func TestStart_LogsWhoMayOperate(t *testing.T) {
	t.Parallel()
	const testToken = "t0ken-t0ken-t0ken"
	for _, tc := range []struct {
		change func(*config.Options)
		want   string
	}{
		{func(o *config.Options) { o.HTTPAddr = "127.0.0.1:8080" }, ""},
		{func(o *config.Options) { o.HTTPAddr = "localhost:8080" }, ""},
		{func(o *config.Options) { o.HTTPAddr = ":8080" },
			"level=INFO msg=\"the node has no credentials, so it serves only its own host"},
		{func(o *config.Options) { o.HTTPAddr, o.TLS = ":8080", &config.TLS{CA: "ca", Cert: "cert", Key: "key"} },
			"level=INFO msg=\"operations over HTTP need read access to DataDir"},
		{func(o *config.Options) { o.HTTPAddr, o.Insecure = "10.0.0.5:8080", true },
			"level=WARN msg=\"any client that reaches HTTPAddr can operate the cluster"},
		{func(o *config.Options) { o.HTTPAddr, o.AuthToken = "127.0.0.1:8080", testToken }, ""},
		{func(o *config.Options) { o.HTTPAddr, o.AuthToken, o.EncryptedNetwork = ":8080", testToken, true }, ""},
		{func(o *config.Options) {
			o.HTTPAddr, o.AuthToken, o.TLS = ":8080", testToken, &config.TLS{
				CA: "ca", Cert: "cert", Key: "key", HTTP: config.HTTPS,
			}
		}, ""},
		{func(o *config.Options) { o.HTTPAddr, o.Authorize = ":8080", ckhttp.BearerTokens(testToken) }, ""},
	} {
		var out bytes.Buffer
		o := config.Options{
			NodeID: "node-1", HTTPAddr: "127.0.0.1:1", Logger: slog.New(slog.NewTextHandler(&out, nil)),
		}
		tc.change(&o)
		c, err := config.New(o)
		if err != nil {
			t.Fatal(err)
		}
		New(c, c.Logger).LogHTTPExposure()
		got := out.String()
		if (tc.want == "" && got != "") || !strings.Contains(got, tc.want) || strings.Contains(got, testToken) {
			t.Errorf("%s: %q, want %q", o.HTTPAddr, got, tc.want)
		}
	}
}
