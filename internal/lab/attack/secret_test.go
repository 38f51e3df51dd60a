//go:build linux

package attack

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
)

// The holder of what "clusterkit keys show" prints is an operator, but cannot act as a node.
func TestPrintedCredentials_DoNotMakeANode(t *testing.T) {
	c := newSecret(t)
	s := startSecureCluster(t, c, 1)
	holder, n := s.attackerHost(), s.nodes[0]
	mustRunCLI(t, "debug", "-", "--addr", n.Addr(cluster.HTTP),
		"--ca", c.path("ca.pem"), "--token-file", c.path("token"))
	if code, body := s.request(holder, http.MethodGet, s.url(n, cluster.HTTP, "/join-info"), "",
		c.asOperator()); code != http.StatusForbidden {
		t.Errorf("GET /join-info with the token: status = %d, want 403; body: %s", code, body)
	}
	s.checkClusterPortRefuses(nil, presenting(noCertificate))

	// The token has enough bytes for a secret and a gossip key.
	tokenBytes, err := hex.DecodeString(c.token)
	must(t, err)
	s.checkGossipRefuses(tokenBytes)
	fromToken := fromSecret(t, credential.EncodeSecret([credential.SecretRandomBytes]byte(tokenBytes)))
	s.checkAccess("the token as a secret", fromToken, false)

	s.checkJoinFails("AUTH_TOKEN="+c.token, "INSECURE=true")
	s.checkJoinFails("AUTH_TOKEN="+c.token, "CLUSTER_SECRET="+fromToken.secret)
	s.checkAccess("control", c, true)
}

// checkJoinFails starts a node with the settings in env, and waits until it reports that the cluster refuses its
// credentials. It returns the node after it has killed it.
func (s *testCluster) checkJoinFails(env ...string) *cluster.Node {
	s.t.Helper()
	n := newCluster(s.t, 1, env...).nodes[0]
	n.Setenv("NODE_ID", "outsider")
	n.Setenv("BOOTSTRAP", "false")
	n.Setenv("JOIN_ADDR", s.nodes[0].Addr(cluster.HTTP))
	must(s.t, n.Start())
	must(s.t, cluster.Poll(s.ctx, "the node's error", func() error {
		if !strings.Contains(n.Output(), "the credentials do not match") {
			return errors.New("its log has none")
		}
		return nil
	}))
	must(s.t, n.Kill())
	if nodes := s.topology().Nodes; len(nodes) != len(s.nodes) {
		s.t.Errorf("members = %+v, want no new one", nodes)
	}
	return n
}

// Three rolling restarts replace the secret, and no request fails. The old secret then opens nothing.
func TestRotation_FailsNoRequestAndRevokesOldSecret(t *testing.T) {
	old, next := newSecret(t), newSecret(t)
	s := startSecureCluster(t, old, 3, rolesSetting)
	s.waitVoters()
	s.checkAccess("the old secret before the rotation", old, true)
	s.checkAccess("the new secret before the rotation", next, false)

	both := old.secret + "," + next.secret
	authorities := old.write("both.pem", mustRunCLI(t, "keys", "show", "ca", "--secret-file", old.write("both", both)))
	seeds := cluster.Addrs(s.nodes, cluster.HTTP)
	loads := []*load{
		s.startLoad("tenant/secret", s.dialTable(seeds, client.WithSecret(both))),
		s.startLoad("tenant/token", s.dialTable(seeds,
			client.WithCertificates(authorities, "", "", ""), client.WithAuthToken(tenantToken))),
	}
	for step, secrets := range []string{both, next.secret + "," + old.secret, next.secret} {
		file := old.write(fmt.Sprint("step-", step), secrets)
		for _, n := range s.nodes {
			must(t, n.Stop())
			n.Setenv("CLUSTER_SECRET_FILE", file)
			s.start(n) // As the manual says, the next restart waits only for /ready.
			for _, l := range loads {
				l.awaitProgress()
			}
		}
		if strings.HasPrefix(secrets, next.secret) {
			s.use(next)
		}
		s.checkAccess(fmt.Sprint("the new secret after step ", step+1), next, true)
		s.checkAccess(fmt.Sprint("the old secret after step ", step+1), old, secrets != next.secret)
	}
	for _, l := range loads {
		l.stop()
	}
	s.checkJoinFails("CLUSTER_SECRET=" + old.secret)
	if _, err := runCLI(t, "status", "--addr", seeds[0], "--secret-file", old.path("secret")); err == nil {
		t.Error("the CLI works with the old secret")
	}
	s.waitSettled()
	mustRunCLI(t, "status", "--addr", seeds[0], "--secret-file", next.path("secret"))
}

// load writes keys in all partitions, and reads each back. Every error fails the test.
type load struct {
	*testCluster
	writes atomic.Int64
	stop   func() // waits for the current request
}

func (s *testCluster) startLoad(prefix string, table *replica.Table[string]) *load {
	ctx, cancel := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	l := &load{testCluster: s, stop: func() { cancel(); running.Wait() }}
	s.t.Cleanup(l.stop)
	running.Go(func() {
		requestCtx := context.WithoutCancel(ctx) // Each request has the table's default timeout.
		for ctx.Err() == nil {
			i := l.writes.Load()
			key, value := fmt.Sprint(prefix, i%64), fmt.Sprint(i)
			if err := table.Set(requestCtx, key, value); err != nil {
				s.t.Errorf("Set(%s): %v", key, err)
			} else if got, err := table.Get(requestCtx, key); got != value {
				s.t.Errorf("Get(%s) = %q, %v; want %q", key, got, err, value)
			}
			l.writes.Add(1)
		}
		s.t.Logf("%s: %d writes", prefix, l.writes.Load())
	})
	return l
}

// awaitProgress waits until the load has used each of its keys again.
func (l *load) awaitProgress() {
	l.t.Helper()
	target := l.writes.Load() + 64
	must(l.t, cluster.Poll(l.ctx, "more writes", func() error {
		if missing := target - l.writes.Load(); missing > 0 {
			return fmt.Errorf("%d are missing", missing)
		}
		return nil
	}))
}

// No log, endpoint, file in DataDir or debug archive has a secret, or anything confidential that is derived from it.
func TestSecret_AppearsNowhere(t *testing.T) {
	first, second, wrong := newSecret(t), newSecret(t), newSecret(t)
	list := first.secret + "," + second.secret
	s := newSecureCluster(t, first, 3, "LOG_LEVEL=debug")
	s.nodes[1].Setenv("CLUSTER_SECRET_FILE", first.write("list", list))
	s.nodes[2].Setenv("CLUSTER_SECRET_FILE", "")
	s.nodes[2].Setenv("CLUSTER_SECRET", list)
	bait := rand.Text() // The search must find it in each kind of place.
	s.nodes[0].Setenv("NODE_NAME", bait)
	s.nodes[0].Setenv("DATA_DIR", s.nodes[0].DataPath(bait))
	s.form()
	s.checkServing()
	outsider := s.checkJoinFails("LOG_LEVEL=debug", "CLUSTER_SECRET="+wrong.secret)
	_, refusal := runCLI(t, "status", "--addr", s.nodes[0].Addr(cluster.HTTP), "--secret-file", wrong.path("secret"))
	if refusal == nil {
		t.Fatal("the CLI works with the wrong secret")
	}

	places := map[string]map[string]string{
		"endpoints": s.readEndpoints(),
		"archive":   s.readDebugArchive(),
		"logs":      {"outsider": outsider.Output(), "CLI": refusal.Error()},
		"DataDir":   readFiles(t, outsider.DataPath()),
	}
	for _, n := range s.nodes {
		must(t, n.Stop())
		places["logs"][n.ID] = n.Output()
		for name, content := range readFiles(t, n.DataPath()) {
			places["DataDir"][name] = content
		}
	}
	for place, contents := range places {
		hasBait := false
		for name, content := range contents {
			hasBait = hasBait || len(findSecrets(content, map[string][]byte{"bait": []byte(bait)})) > 0
			for _, c := range []*credentials{first, second, wrong} {
				if found := findSecrets(content, c.confidential()); len(found) > 0 {
					t.Errorf("%s: %s has %q", place, name, found)
				}
			}
		}
		if !hasBait {
			t.Errorf("control: the search has not found the bait in the %d parts of %s", len(contents), place)
		}
	}
}

// confidential returns the bytes that an attacker must not learn, by name.
func (c *credentials) confidential() map[string][]byte {
	values := map[string][]byte{"the token": []byte(c.token)}
	if c.gossipKey != nil {
		values["the gossip key"] = c.gossipKey
	}
	if c.secret == "" {
		return values
	}
	authority, err := parseSecrets(c.t, c.secret)[0].Authority()
	must(c.t, err)
	values["the authority's key"], err = authority.Key.Bytes()
	must(c.t, err)
	values["the secret"], err = base64.StdEncoding.DecodeString(c.secret)
	must(c.t, err)
	values["the secret's text"] = []byte(c.secret)
	return values
}

// findSecrets names each of the values that content has, in any form in which a program might print it.
func findSecrets(content string, values map[string][]byte) []string {
	var found []string
	for name, value := range values {
		decimal := strings.Trim(fmt.Sprint(value), "[]")
		for encoding, text := range map[string]string{
			"raw": string(value), "quoted": strings.Trim(fmt.Sprintf("%q", value), `"`),
			"hex": hex.EncodeToString(value), "uppercase hex": fmt.Sprintf("%X", value),
			"base64":    base64.RawStdEncoding.EncodeToString(value),
			"base64url": base64.RawURLEncoding.EncodeToString(value),
			"decimal":   decimal, "JSON array": strings.ReplaceAll(decimal, " ", ","),
		} {
			if strings.Contains(content, text) {
				found = append(found, name+" as "+encoding)
			}
		}
	}
	return found
}

// readEndpoints returns what each node tells the operator at each path, with the headers.
func (s *testCluster) readEndpoints() map[string]string {
	transport := &http.Transport{TLSClientConfig: presenting(s.operatorCertificate()), DisableKeepAlives: true}
	responses := make(map[string]string)
	for _, line := range s.endpoints() {
		path, isRead := strings.CutPrefix(line, "GET ")
		if !isRead {
			continue
		}
		for _, n := range s.nodes {
			ctx, cancel := context.WithCancel(s.ctx)
			request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url(n, cluster.HTTP, path), nil)
			must(s.t, err)
			response, err := transport.RoundTrip(request)
			must(s.t, err)
			isEndless := strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream")
			if isEndless {
				time.AfterFunc(time.Second, cancel)
			}
			body, err := io.ReadAll(response.Body)
			if !isEndless {
				must(s.t, err)
			}
			_ = response.Body.Close()
			cancel()
			responses[n.ID+path] = fmt.Sprint(response.Header, string(body))
		}
	}
	return responses
}

// readDebugArchive runs "clusterkit debug" with the secret, and returns the files in its archive.
func (s *testCluster) readDebugArchive() map[string]string {
	path := filepath.Join(s.t.TempDir(), "debug.tar.gz")
	mustRunCLI(s.t, "debug", path, "--addr", s.nodes[0].Addr(cluster.HTTP), "--secret-file", s.path("secret"))
	file, err := os.Open(path)
	must(s.t, err)
	defer func() { _ = file.Close() }()
	unzipped, err := gzip.NewReader(file)
	must(s.t, err)
	files, options := make(map[string]string), 0
	for archive := tar.NewReader(unzipped); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		must(s.t, err)
		content, err := io.ReadAll(archive)
		must(s.t, err)
		files[header.Name] = string(content)
		if strings.HasSuffix(header.Name, "options.json") {
			options++
		}
	}
	if options != len(s.nodes) {
		s.t.Errorf("the archive has the options of %d nodes, want %d", options, len(s.nodes))
	}
	return files
}

// readFiles returns the content of each regular file below dir, by its path.
func readFiles(t *testing.T, dir string) map[string]string {
	files := make(map[string]string)
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		path := filepath.Join(dir, name)
		content, err := os.ReadFile(path)
		files[path] = string(content)
		return err
	}))
	return files
}
