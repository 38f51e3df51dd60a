package attack

import (
	"context"
	"encoding/base64"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/certs"
	"github.com/skshohagmiah/clusterkit/lab/netlab"
	"github.com/skshohagmiah/clusterkit/lab/procs"
)

var binary = flag.String("node", "", "the node program (examples/server-side), as `make attack` names it")

// network joins this program to the hosts of all tests. It is nil where none can be made.
var network *netlab.Lab

// lack says why no test can run, or nothing.
var lack string

func TestMain(m *testing.M) {
	flag.Parse()
	if err := netlab.Supported(); *binary == "" {
		lack = "`make attack` runs this: it needs a node program"
	} else if err != nil {
		lack = err.Error()
	}
	if lack != "" {
		os.Exit(m.Run())
	}
	inside, code, err := netlab.Isolate()
	if inside && err == nil {
		network = netlab.New(1)
		_, err = network.Join(netip.AddrFrom4([4]byte{10, 99, 255, 1}))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "attack:", err)
		code = 1
	} else if inside {
		code = m.Run()
		_ = network.Close() // everything ends with this program
	}
	os.Exit(code)
}

// within bounds a test: what is waited for comes in a second or two.
const within = time.Minute

// scene is a cluster whose nodes have a host each. This program is its operator.
type scene struct {
	*procs.Cluster
	t     *testing.T
	ctx   context.Context
	hosts []*netlab.Host // of the nodes, by number less 1
	*pki                 // nil without certificates
}

// pki is an authority and the files of what it has signed.
type pki struct {
	dir string
	ca  certs.Pair
}

func authority(t *testing.T) *pki {
	t.Helper()
	ca, err := certs.NewCA("attack", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return &pki{dir: t.TempDir(), ca: ca}
}

// issue makes a certificate and returns the files that its holder has.
func (p *pki) issue(role certs.Role, name string) (ca, cert, key string) {
	r := certs.Request{
		Role: role, Domain: certs.DefaultDomain, CommonName: name, From: time.Now(), For: 50 * time.Minute,
	}
	if role == certs.Node {
		r.NodeIDs = []string{name}
	}
	pair, err := p.ca.Issue(r)
	if err != nil {
		panic(err) // the request above is wrong
	}
	return p.write("ca.pem", p.ca.Cert), p.write(name+".pem", pair.Cert), p.write(name+"-key.pem", pair.Key)
}

func (p *pki) write(name string, b []byte) string {
	path := filepath.Join(p.dir, name)
	if err := os.WriteFile(path, b, 0o600); err != nil {
		panic(err) // the directory is the test's own
	}
	return path
}

// token is the operators'.
const token = "the-operators-token-0123"

// places counts the clusters and strangers of a run: no address is used twice.
var places byte

func place() byte { places++; return places }

// secured forms a cluster that has what docs/security.md asks for: certificates,
// gossip keys, a token. The API speaks plain HTTP, as in docker-compose.yml. env is added.
func secured(t *testing.T, nodes int, env ...string) *scene {
	s := prepare(t, nodes, env...)
	if err := s.Form(s.ctx); err != nil {
		t.Fatal(err)
	}
	return s
}

// prepare is secured without starting anything.
func prepare(t *testing.T, nodes int, env ...string) *scene {
	t.Helper()
	s := bare(t, nodes, append([]string{
		"AUTH_TOKEN=" + token, "GOSSIP_KEYS=" + base64.StdEncoding.EncodeToString([]byte("0123456789abcdef")),
	}, env...)...)
	s.pki = authority(t)
	for _, n := range s.Nodes {
		ca, cert, key := s.issue(certs.Node, n.ID)
		n.Setenv("TLS_CA", ca)
		n.Setenv("TLS_CERT", cert)
		n.Setenv("TLS_KEY", key)
	}
	return s
}

// bare prepares a cluster that has nothing but env.
func bare(t *testing.T, nodes int, env ...string) *scene {
	t.Helper()
	if lack != "" {
		t.Skip(lack)
	}
	ctx, cancel := context.WithTimeout(t.Context(), within)
	t.Cleanup(cancel)
	s := &scene{t: t, ctx: ctx}
	net := place()
	c := procs.Config{
		Binary: *binary, Dir: t.TempDir(), Nodes: nodes, Partitions: 16, Replicas: min(nodes, 3),
		Env: make(map[string]string),
		Place: func(number int) (procs.Place, error) {
			addr := netip.AddrFrom4([4]byte{10, 99, net, byte(number)}) //#nosec G115 -- a handful
			h, err := network.Add(addr)
			if err != nil {
				return procs.Place{}, err
			}
			s.hosts = append(s.hosts, h)
			return procs.Place{Host: addr.String(), Start: h.Start}, nil
		},
	}
	for _, e := range env {
		name, value, _ := strings.Cut(e, "=")
		c.Env[name] = value
	}
	var err error
	if s.Cluster, err = procs.New(c); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	t.Cleanup(func() {
		for _, n := range s.Nodes {
			if t.Failed() {
				t.Logf("%s, running %v, ends its log with:\n%s", n.ID, n.Running(), tail(s.log(n)))
			}
		}
	})
	return s
}

// stranger is a host beside the nodes, of somebody who was given nothing.
func (s *scene) stranger() *netlab.Host {
	s.t.Helper()
	h, err := network.Add(netip.AddrFrom4([4]byte{10, 99, 254, place()}))
	if err != nil {
		s.t.Fatal(err)
	}
	return h
}

// ask sends an HTTP request from a host and returns the status and the body. A
// header is "Name: value".
func (s *scene) ask(from *netlab.Host, method, url, body string, headers ...string) (int, string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Set(name, value)
	}
	resp, err := (&http.Client{Transport: &http.Transport{DialContext: from.Dial, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err != nil {
		s.t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

// serves fails the test unless every node takes a write and all are members.
func (s *scene) serves() {
	s.t.Helper()
	if err := s.Settled(s.ctx); err != nil {
		s.t.Fatal(err)
	}
	for i, n := range s.Nodes {
		body := fmt.Sprintf(`{"key":"k%d","value":"v"}`, i)
		if code, answer := s.ask(s.hosts[i], http.MethodPost, "http://"+n.KV+"/kv/set", body); code != http.StatusOK {
			s.t.Errorf("%s answers a write with %d: %s", n.ID, code, answer)
		}
	}
}

// log returns what a node has logged.
func (s *scene) log(n *procs.Node) string {
	b, _ := os.ReadFile(filepath.Join(n.Dir, "node.log")) // none yet: nothing was said
	return string(b)
}

func tail(s string) string { return s[max(0, len(s)-4000):] }
