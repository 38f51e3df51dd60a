package node_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
)

func withSecret(secrets ...string) change {
	return func(o *clusterkit.Options) { o.Security = clusterkit.Security{Secret: strings.Join(secrets, ",")} }
}

// fetch sends a GET request, with the token if there is one. It returns the status and the body.
func fetch(t *testing.T, client *http.Client, url, token string) (status int, body string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	content, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, strings.Join(strings.Fields(string(content)), "")
}

// An insecure cluster gets a secret and then replaces it, one node at a time, while every write succeeds.
func TestRollingRestart_AddsAndRotatesSecret(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.form(3)
		before, after := authority.NewSecret(), authority.NewSecret()
		rollingRestart(t, c, "a secret with Insecure", func(o *clusterkit.Options) { o.Security.Secret = before })
		plain := newHTTPClient(c.Network(0), nil)
		if status, _ := fetch(t, plain, "http://"+httpAddr(0)+"/debug/clusterkit", ""); status != http.StatusOK {
			t.Errorf("with Insecure, an operator without credentials got %d, want 200", status)
		}
		for i, secrets := range [][]string{{before}, {before, after}, {after, before}, {after}} {
			rollingRestart(t, c, fmt.Sprint("step ", i), withSecret(secrets...))
		}
	})
}

func TestSecret_NodeWithAnotherSaysSo(t *testing.T) {
	right, wrong := authority.NewSecret(), authority.NewSecret()
	for name, test := range map[string]struct {
		credentials change
		want        string
	}{
		"wrong":        {withSecret(wrong), "has a different secret"},
		"skipped step": {withSecret(wrong, right), "has a different secret"},
	} {
		for _, isNew := range []bool{true, false} {
			t.Run(fmt.Sprint(name, "/new=", isNew), func(t *testing.T) {
				runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
					for i := range 4 {
						c.set(i, withSecret(right))
					}
					c.form(3)
					i := 3
					if !isNew {
						i = 0 // It has no JoinAddr, and knows its peers only from its DataDir.
						_ = c.Stop(i)
					}
					outsider := c.start(i, test.credentials)
					awaitCondition(t, "the explanation", func() bool {
						return strings.Contains(failedChecks(outsider), test.want)
					})
					checks := failedChecks(outsider)
					if strings.Contains(checks, right) || strings.Contains(checks, wrong) {
						t.Errorf("the error has a secret: %s", checks)
					}
					_ = c.Stop(i)
					awaitReady(t, c.start(i, withSecret(right)))
				})
			})
		}
	}
}

func TestSecret_NodeWithoutOneIsToldToSetIt(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.set(0, withSecret(authority.NewSecret()))
		c.form(1)
		outsider := c.add()
		awaitCondition(t, "the explanation", func() bool {
			return strings.Contains(failedChecks(outsider), "the same Security.Secret")
		})
	})
}

// Each cell has the statuses of the API and of a mounted handler. The probes tell the details only if the first is 200.
func TestProbes_TellARefusedClientOnlyTheStatus(t *testing.T) {
	text := authority.NewSecret()
	secrets, err := credential.ParseSecrets(text)
	if err != nil {
		t.Fatal(err)
	}
	operator, err := clientauth.DeriveTLS(secrets, false)
	if err != nil {
		t.Fatal(err)
	}
	anonymous := operator.Clone()
	anonymous.Certificates = nil
	clients := [...]struct {
		scheme string
		config *tls.Config
		token  string
	}{
		{"http", nil, ""}, {"http", nil, secrets[0].Token()},
		{"https", anonymous, ""}, {"https", anonymous, "a-token-that-is-wrong"},
		{"https", anonymous, secrets[0].Token()}, {"https", operator, ""},
	}
	for _, test := range []struct {
		level     clusterkit.HTTPSecurity
		authReads bool
		want      [len(clients)]string
	}{
		{clusterkit.HTTPPlain, false, [...]string{"400 200", "400 200", "200 200", "200 200", "200 200", "200 200"}},
		{clusterkit.HTTPPlain, true, [...]string{"400 200", "400 200", "401 200", "401 200", "200 200", "200 200"}},
		{clusterkit.HTTPS, false, [...]string{"400 400", "400 400", "200 200", "200 200", "200 200", "200 200"}},
		{clusterkit.HTTPSMutual, false, [...]string{"400 400", "400 400", "403 403", "403 403", "403 403", "200 200"}},
	} {
		t.Run(fmt.Sprint(test.level, "/AuthReads=", test.authReads), func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				c.set(0, withSecret(text), func(o *clusterkit.Options) {
					o.Security.TLS, o.Security.AuthReads = &clusterkit.TLS{HTTP: test.level}, test.authReads
				})
				node := c.form(1)[0]
				awaitReady(t, node)
				succeed := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
				if err := node.Mount(succeed, inflight.Grace{}); err != nil {
					t.Fatal(err)
				}
				for i, client := range clients {
					get := func(path string) (int, string) {
						url := client.scheme + "://" + httpAddr(0) + path
						return fetch(t, newHTTPClient(c.Network(0), client.config), url, client.token)
					}
					api, _ := get("/cluster")
					mounted, _ := get("/carts")
					if got := fmt.Sprint(api, mounted); got != test.want[i] {
						t.Errorf("client %d: got the statuses %s, want %s", i, got, test.want[i])
					}
					for path, bare := range map[string]string{"/health": `{"status":"ok"}`, "/ready/": `{"ready":true}`} {
						status, body := get(path)
						if status != http.StatusOK || (body == bare) == (api == http.StatusOK) {
							t.Errorf("client %d with %d from the API: %s got %d %s", i, api, path, status, body)
						}
					}
				}
			})
		})
	}
}

// A rollout starts three nodes with a secret that the old ones lack, under the same JoinAddr. If they became ready, it
// would delete the old ones. Once those are gone, the new nodes may form a cluster.
func TestSecret_NodesWithAnotherFormNoSecondCluster(t *testing.T) {
	for name, oldCredentials := range map[string]change{
		"another secret": withSecret(authority.NewSecret()), "insecure": func(*clusterkit.Options) {},
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) { testNoSecondCluster(t, c, oldCredentials) })
		})
	}
}

func testNoSecondCluster(t *testing.T, c *cluster, oldCredentials change) {
	var all []string
	for i := range 6 {
		all = append(all, httpAddr(i))
	}
	credentials := []change{oldCredentials, withSecret(authority.NewSecret())}
	for i := range all {
		c.set(i, credentials[i/3], withJoinAddr(strings.Join(all, ",")),
			func(o *clusterkit.Options) { o.BootstrapExpect = 3 })
	}
	awaitReady(t, c.startAll(0, 1, 2)[0])
	newcomers := c.startAll(3, 4, 5)
	checkWaiting := func(want string) {
		for _, n := range newcomers {
			if checks := failedChecks(n); !strings.Contains(checks, want) {
				t.Errorf("%s: got the failed checks %q, want %q", n.ID(), checks, want)
			}
		}
	}
	time.Sleep(2 * time.Minute)
	checkWaiting("has a different secret")
	for i := range 3 {
		c.Kill(i)
	}
	time.Sleep(50 * time.Second)
	checkWaiting("not a member yet")
	for _, n := range newcomers {
		awaitReady(t, n)
	}
}

// A copy of a volume, or the thief of a node, must not keep an operator's rights after a rotation.
func TestSecret_TokenInDataDirOpensNothing(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.form(1)
		stored, err := os.ReadFile(filepath.Join(c.DataDir(0), localauth.TokenFile))
		if err != nil {
			t.Fatal(err)
		}
		canAuthenticateLocally := func() bool {
			conn, err := c.Network(0).DialContext(t.Context(), httpAddr(0))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			return localauth.Authenticate(t.Context(), conn) == nil
		}
		if !canAuthenticateLocally() {
			t.Fatal("control: the local handshake fails without a secret")
		}

		text := authority.NewSecret()
		_ = c.Stop(0)
		c.start(0, withSecret(text))
		if canAuthenticateLocally() {
			t.Error("the local handshake succeeds with a secret")
		}
		secrets, _ := credential.ParseSecrets(text)
		config, err := clientauth.DeriveTLS(secrets, true)
		if err != nil {
			t.Fatal(err)
		}
		client := newHTTPClient(c.Network(0), config)
		for token, want := range map[string]int{
			strings.TrimSpace(string(stored)): http.StatusUnauthorized, secrets[0].Token(): http.StatusOK,
		} {
			if got, body := fetch(t, client, "https://"+httpAddr(0)+"/debug/clusterkit", token); got != want {
				t.Errorf("got %d %.100s, want %d", got, body, want)
			}
		}
	})
}
