package kubernetes

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	apiServer = "https://10.96.0.1:6443"
	dnsAddr   = "10.96.0.10:53"
	domain    = ".default.svc.cluster.local."
)

// resolver replaces CoreDNS and kube-proxy. It resolves the name of a service directly to the
// addresses of its pods.
type resolver struct {
	ips    atomic.Pointer[map[string][]net.IP]
	client http.Client
	token  string
}

// lookup returns the addresses of a service, or of one of its pods such as app-0.app-nodes.
func (n *resolver) lookup(name string) []net.IP { return (*n.ips.Load())[name+domain] }

// ServeDNS implements dns.Handler.
func (n *resolver) ServeDNS(w dns.ResponseWriter, r *dns.Msg) {
	m := new(dns.Msg).SetReply(r)
	q := r.Question[0]
	ips, ok := (*n.ips.Load())[strings.ToLower(q.Name)]
	if !ok {
		m.Rcode = dns.RcodeNameError
	}
	for _, ip := range ips {
		if q.Qtype == dns.TypeA {
			header := dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 5}
			m.Answer = append(m.Answer, &dns.A{Hdr: header, A: ip})
		}
	}
	_ = w.WriteMsg(m) // the client retries
}

// serveDNS resolves the names of pods and services until ctx ends.
func (l *lab) serveDNS(ctx context.Context) error {
	token, err := os.ReadFile(filepath.Join(l.dir, "pki", "token")) //#nosec G304 -- lab.sh wrote this file
	if err != nil {
		return err
	}
	n := &l.names
	n.token = string(token)
	n.client = http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, //#nosec G402 -- the API server is on this machine
	}}
	n.ips.Store(&map[string][]net.IP{})
	for _, network := range []string{"udp", "tcp"} {
		server := &dns.Server{Addr: dnsAddr, Net: network, Handler: n}
		go func() { _ = server.ListenAndServe() }() // on failure no pod becomes ready, and the test fails
		context.AfterFunc(ctx, func() { _ = server.Shutdown() })
	}
	go func() {
		for cluster.Sleep(ctx, 200*time.Millisecond) == nil {
			if found, err := n.read(ctx); err == nil {
				n.ips.Store(&found)
			}
		}
	}()
	return nil
}

// read returns the addresses by name. It omits unready pods, unless their service publishes them.
func (n *resolver) read(ctx context.Context) (map[string][]net.IP, error) {
	const url = apiServer + "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
	status, b, err := send(ctx, &n.client, http.MethodGet, url, n.token, "")
	if err != nil || status != http.StatusOK {
		return nil, fmt.Errorf("%d, %w", status, err)
	}
	var all struct {
		Items []struct {
			Metadata  struct{ Labels map[string]string }
			Endpoints []struct {
				Addresses  []string
				Hostname   string
				Conditions struct{ Ready *bool }
			}
		}
	}
	if err := json.Unmarshal(b, &all); err != nil {
		return nil, err
	}
	found := make(map[string][]net.IP)
	for _, s := range all.Items {
		service := s.Metadata.Labels["kubernetes.io/service-name"] + domain
		for _, e := range s.Endpoints {
			if e.Conditions.Ready != nil && !*e.Conditions.Ready {
				continue
			}
			for _, a := range e.Addresses {
				ip := net.ParseIP(a).To4()
				found[service] = append(found[service], ip)
				if e.Hostname != "" {
					found[e.Hostname+"."+service] = append(found[e.Hostname+"."+service], ip)
				}
			}
		}
	}
	return found, nil
}
