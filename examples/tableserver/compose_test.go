package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// composeCluster runs docker-compose.yml under a unique project name.
type composeCluster struct {
	t       *testing.T
	project string
	image   string
	compose []string // the command: docker compose, or docker-compose
	env     []string
	net     string
	http    []string // published host addresses, by node
	kv      []string
	client  http.Client
}

// The test starts docker-compose.yml. While clients write, it kills one container and disconnects
// another from the network. It then reads every acknowledged key.
func TestCompose_SurvivesKillAndPartition(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: no containers")
	}
	if out, err := exec.CommandContext(t.Context(), "docker", "version").CombinedOutput(); err != nil {
		t.Skipf("Docker Engine is not available: %v: %.200s", err, out)
	}
	c := &composeCluster{
		t: t, compose: []string{"docker", "compose"}, project: "clusterkit-test-" + strconv.Itoa(os.Getpid()),
		client: http.Client{Timeout: 10 * time.Second},
	}
	if exec.CommandContext(t.Context(), "docker", "compose", "version").Run() != nil {
		c.compose = []string{"docker-compose"}
		if exec.CommandContext(t.Context(), "docker-compose", "version").Run() != nil {
			t.Skip("neither docker compose nor docker-compose is installed, so containers are not tested")
		}
	}
	c.image = c.project
	c.build()
	c.up()

	c.checkAccess()
	w := c.startWriters()
	c.mustRun("docker", "kill", c.containerID(2))
	w.more(100)
	c.mustRun("docker", "start", c.containerID(2))
	c.waitReady(2)
	c.mustRun("docker", "network", "disconnect", c.project+"_cluster", c.containerID(3))
	w.more(100)
	c.mustRun("docker", "network", "connect", "--ip", c.net+".13", c.project+"_cluster", c.containerID(3))
	c.waitReady(3)
	w.more(100)
	c.verify(w.end())
}

// run runs a command and returns its output.
func (c *composeCluster) run(ctx context.Context, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), c.env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func (c *composeCluster) mustRun(name string, args ...string) string {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Minute) // a first build is slow
	defer cancel()
	out, err := c.run(ctx, name, args...)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

// runCompose runs docker compose on the project.
func (c *composeCluster) runCompose(ctx context.Context, args ...string) (string, error) {
	args = append([]string{"-p", c.project, "-f", "docker-compose.yml"}, args...)
	return c.run(ctx, c.compose[0], append(c.compose[1:len(c.compose):len(c.compose)], args...)...)
}

func (c *composeCluster) build() {
	dir := c.t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "data"), 0o755); err != nil {
		c.t.Fatal(err)
	}
	c.env = []string{"CGO_ENABLED=0"}
	c.mustRun("go", "build", "-o", filepath.Join(dir, "tableserver"), ".")
	c.mustRun("go", "build", "-C", "../..", "-o", filepath.Join(dir, "clusterkit"), "./cmd/clusterkit")
	c.t.Cleanup(func() { _, _ = c.run(context.Background(), "docker", "image", "rm", c.image) }) // if it was built
	c.mustRun("docker", "build", "-q", "-t", c.image, "-f", "Dockerfile", dir)
}

// up starts the project and registers its removal as a test cleanup.
func (c *composeCluster) up() {
	secrets := c.t.TempDir()
	secret := c.mustRun("docker", "run", "--rm", "--entrypoint=/clusterkit", c.image, "keys", "generate")
	file := filepath.Join(secrets, "secret")
	// The containers read the file as another user, whatever the umask is.
	if err := errors.Join(os.WriteFile(file, []byte(secret), 0o600), os.Chmod(file, 0o644)); err != nil {
		c.t.Fatal(err)
	}
	c.env = []string{"CLUSTERKIT_IMAGE=" + c.image, "CLUSTERKIT_SECRETS=" + secrets}
	for i := 1; i <= 5; i++ {
		for _, kind := range []struct {
			name  string
			addrs *[]string
		}{{"HTTP", &c.http}, {"KV", &c.kv}} {
			addr := freeAddr(c.t)
			*kind.addrs = append(*kind.addrs, addr)
			_, port, _ := strings.Cut(addr, ":")
			c.env = append(c.env, fmt.Sprintf("CLUSTERKIT_%s_%d=%s", kind.name, i, port))
		}
	}
	c.t.Cleanup(c.down)
	var err error
	for try := range 8 { // another network may have taken the addresses
		c.net = fmt.Sprintf("10.213.%d", 100+(os.Getpid()+37*try)%150)
		c.env = append(c.env, "CLUSTERKIT_NET="+c.net)
		ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
		_, err = c.runCompose(ctx, "up", "-d")
		cancel()
		if err == nil || !strings.Contains(err.Error(), "verlaps") {
			break
		}
	}
	if err != nil {
		c.t.Fatal(err)
	}
	for n := 1; n <= 5; n++ {
		c.waitReady(n)
		c.waitHealthyAndUnprivileged(n)
	}
}

// down removes the containers, the volumes and the network, and checks that none remain.
func (c *composeCluster) down() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if c.t.Failed() {
		logs, _ := c.runCompose(ctx, "logs", "--no-color", "--tail", "40")
		c.t.Logf("node logs:\n%s", logs)
	}
	if _, err := c.runCompose(ctx, "down", "-v", "-t", "1"); err != nil {
		c.t.Error(err)
	}
	filter := "label=com.docker.compose.project=" + c.project
	for _, list := range [][]string{{"ps", "-a", "-q"}, {"volume", "ls", "-q"}, {"network", "ls", "-q"}} {
		left, err := c.run(ctx, "docker", append(list, "--filter", filter)...)
		if err != nil || left != "" {
			c.t.Errorf("docker %s after cleanup = %q, %v; want nothing", list[0], left, err)
		}
	}
}

// containerID returns the ID of a node's container, even if it is stopped.
func (c *composeCluster) containerID(n int) string {
	c.t.Helper()
	return c.mustRun("docker", "ps", "-a", "-q",
		"--filter", "label=com.docker.compose.project="+c.project, "--filter",
		"label=com.docker.compose.service=node-"+strconv.Itoa(n))
}

// waitHealthyAndUnprivileged waits until the image's health check passes. The container must run
// as a non-root user on a read-only root file system.
func (c *composeCluster) waitHealthyAndUnprivileged(n int) {
	c.t.Helper()
	deadline := time.Now().Add(time.Minute)
	state := ""
	for ; state != "healthy true 65532:65532"; <-time.After(200 * time.Millisecond) {
		state = c.mustRun("docker", "inspect", "-f",
			"{{.State.Health.Status}} {{.HostConfig.ReadonlyRootfs}} {{.Config.User}}", c.containerID(n))
		if time.Now().After(deadline) {
			c.t.Fatalf("node-%d: %s", n, state)
		}
	}
}

// checkAccess checks that the published API needs HTTPS, and that operations and streams need the token too.
func (c *composeCluster) checkAccess() {
	c.t.Helper()
	show := func(part string) string {
		return c.mustRun("docker", "exec", c.containerID(1), "/clusterkit", "keys", "show", part)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(show("ca")))
	client := c.client
	client.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	for _, test := range []struct {
		scheme, path, token string
		want                int
	}{
		{"http", "/rebalance/resume", "", http.StatusBadRequest},
		{"https", "/rebalance/resume", "", http.StatusUnauthorized},
		{"https", "/streams", "", http.StatusUnauthorized},
		{"https", "/rebalance/resume", show("token"), http.StatusOK},
	} {
		target := test.scheme + "://" + c.http[0] + test.path
		req, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, target, nil)
		if err != nil {
			c.t.Fatal(err)
		}
		if test.token != "" {
			req.Header.Set("Authorization", "Bearer "+test.token)
		}
		resp, err := client.Do(req)
		if err != nil {
			c.t.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode != test.want {
			c.t.Errorf("POST %s, with token %t: got %s, want %d", target, test.token != "", resp.Status, test.want)
		}
	}
}

// waitReady waits until /ready of node n returns status 200.
func (c *composeCluster) waitReady(n int) {
	c.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for ; ; <-time.After(50 * time.Millisecond) {
		resp, err := c.client.Get("http://" + c.http[n-1] + "/ready")
		if err == nil {
			text, _ := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return
			}
			err = fmt.Errorf("%s %s", resp.Status, text)
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("node-%d is not ready after a minute: %v", n, err)
		}
	}
}

// composeWriters write keys through all nodes and record the acknowledged ones.
type writers struct {
	c    *composeCluster
	stop chan struct{}
	all  sync.WaitGroup

	mu    sync.Mutex
	acked []string
}

func (c *composeCluster) startWriters() *writers {
	w := &writers{c: c, stop: make(chan struct{})}
	for id := range 4 {
		w.all.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-w.stop:
					return
				default:
				}
				key := fmt.Sprintf("writer-%d key-%d", id, i)
				// A write to a dead or disconnected node fails. The next key goes to another node.
				if c.set((id+i)%len(c.kv), key) == nil {
					w.mu.Lock()
					w.acked = append(w.acked, key)
					w.mu.Unlock()
				}
			}
		})
	}
	return w
}

// waitForAcks waits until n more writes are acknowledged.
func (w *writers) more(n int) {
	w.c.t.Helper()
	have := func() int { w.mu.Lock(); defer w.mu.Unlock(); return len(w.acked) }
	deadline := time.Now().Add(time.Minute)
	for want := have() + n; have() < want; <-time.After(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			w.c.t.Fatalf("got %d acknowledged writes in a minute, want %d", have()-want+n, n)
		}
	}
}

func (w *writers) end() []string {
	close(w.stop)
	w.all.Wait()
	return w.acked
}

func (c *composeCluster) set(node int, key string) error {
	body, err := json.Marshal(map[string]string{"key": key, "value": "value of " + key})
	if err != nil {
		return err
	}
	resp, err := c.client.Post("http://"+c.kv[node]+"/kv/set", "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}

// verify reads every key, using the nodes in round-robin order.
func (c *composeCluster) verify(keys []string) {
	c.t.Helper()
	deadline := time.Now().Add(time.Minute)
	lost := 0
	for i, key := range keys {
		status, got, err := c.get(i%len(c.kv), key)
		for (err != nil || status == http.StatusServiceUnavailable) && time.Now().Before(deadline) {
			<-time.After(20 * time.Millisecond) // the partition may still be failing over
			status, got, err = c.get(i%len(c.kv), key)
		}
		if want := fmt.Sprintf("{\"key\":%q,\"value\":%q}\n", key, "value of "+key); err != nil || got != want {
			lost++
			c.t.Logf("%s: %d %s %v", key, status, got, err)
		}
	}
	if lost > 0 {
		c.t.Errorf("%d of %d acknowledged keys are missing", lost, len(keys))
	}
	c.t.Logf("%d acknowledged keys, %d found", len(keys), len(keys)-lost)
}

func (c *composeCluster) get(node int, key string) (status int, body string, err error) {
	resp, err := c.client.Get("http://" + c.kv[node] + "/kv/get?key=" + url.QueryEscape(key))
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b), err
}
