package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// oddNodeID is valid as a NodeID, but not as a host name.
const oddNodeID = "App_0..a."

func parseSecrets(t *testing.T, texts ...string) []credential.Secret {
	t.Helper()
	secrets, err := credential.ParseSecrets(strings.Join(texts, ","))
	if err != nil {
		t.Fatal(err)
	}
	return secrets
}

func openDerived(t *testing.T, secrets []credential.Secret, hosts ...string) *Store {
	t.Helper()
	return openStore(t, Config{
		Secrets: secrets, Hosts: hosts, Domain: credential.DefaultDomain, NodeID: oddNodeID,
		Logger: slog.New(slog.DiscardHandler),
	})
}

// exportedRoots returns what a client trusts if it has the output of "clusterkit keys show ca".
func exportedRoots(t *testing.T, s credential.Secret, hosts ...string) *x509.CertPool {
	t.Helper()
	exported, err := authority.Export(s, hosts)
	if err != nil {
		t.Fatal(err)
	}
	if again, _ := authority.Export(s, hosts); !bytes.Equal(exported, again) {
		t.Error("two exports of one secret differ")
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(exported)
	return roots
}

func TestDerived_OnlyNeighboringStepsOfARotationConnect(t *testing.T) {
	t.Parallel()
	before, after := authority.NewSecret(), authority.NewSecret()
	var steps []*Store
	for _, texts := range [][]string{{before}, {before, after}, {after, before}, {after}} {
		steps = append(steps, openDerived(t, parseSecrets(t, texts...)))
	}
	for i, client := range steps {
		for j, server := range steps {
			clientErr, serverErr := handshake(t, client.ClientConfig(), server.ServerConfig())
			wantSuccess := max(i-j, j-i) <= 1
			if (serverErr == nil) != wantSuccess || IsDistrust(clientErr) == wantSuccess {
				t.Errorf("step %d dials step %d: got %v and %v, want success: %t",
					i, j, clientErr, serverErr, wantSuccess)
			}
		}
	}
}

func TestDerived_NodeDialsUnderItsID(t *testing.T) {
	t.Parallel()
	store := openDerived(t, parseSecrets(t, authority.NewSecret()))
	if ids := store.NodeIDs(store.ClientConfig().Certificates[0].Leaf); !slices.Equal(ids, []string{oddNodeID}) {
		t.Errorf("got the IDs %q, want only %q", ids, oddNodeID)
	}
}

func TestDerived_ExportedAuthorityIsValidOnlyForItsHosts(t *testing.T) {
	t.Parallel()
	secrets := parseSecrets(t, authority.NewSecret())
	private := []string{"localhost", "127.0.0.1", "10.0.0.1", "DB-1.example.com", "bank.example.org", "müller.example"}
	public := []string{"localhost", "127.0.0.1", "203.0.113.7"}
	for _, test := range []struct {
		nodeHosts, permitted []string
		accepted, refused    string
	}{
		{private, nil, "node.clusterkit localhost 127.0.0.1 10.0.0.1", "10.0.0.2 db-1.example.com bank.example.org"},
		{private, []string{"example.com", "10.0.0.0/24"}, "10.0.0.1 db-1.example.com", "bank.example.org"},
		{private, []string{"10.0.0.2"}, "node.clusterkit localhost", "10.0.0.1"},
		{public, nil, "node.clusterkit localhost", "203.0.113.7"},
		{public, []string{"203.0.113.7"}, "203.0.113.7 127.0.0.1", "10.0.0.1"},
	} {
		server := openDerived(t, secrets, test.nodeHosts...).HTTPServerConfig(false)
		roots := exportedRoots(t, secrets[0], test.permitted...)
		for want, hosts := range map[bool]string{true: test.accepted, false: test.refused} {
			for host := range strings.FieldsSeq(hosts) {
				err, _ := handshake(t, &tls.Config{RootCAs: roots, ServerName: host}, server)
				if (err == nil) != want {
					t.Errorf("%s under %q: got %v, want success: %t", host, test.permitted, err, want)
				}
			}
		}
	}
}

func TestDerived_ToleratesSkewAndNeverExpires(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		secrets := parseSecrets(t, authority.NewSecret())
		store, roots := openDerived(t, secrets), exportedRoots(t, secrets[0])
		for _, idle := range []time.Duration{0, day, 2 * day, 100 * 365 * day} {
			time.Sleep(idle)
			leaf := []*x509.Certificate{store.current().byHost[nodeName].Leaf}
			for skew, want := range map[time.Duration]bool{-88 * day: true, 0: true, 88 * day: true, 91 * day: false} {
				_, err := verifyChains(leaf, roots, x509.ExtKeyUsageServerAuth, time.Now().Add(skew))
				if (err == nil) != want {
					t.Errorf("after %v, with a skew of %v: got %v, want valid: %t", idle, skew, err, want)
				}
			}
		}
		if left := store.TimeToExpiry(); len(left) > 0 {
			t.Errorf("got the expiries %v, want none that could alert an operator", left)
		}
	})
}

// A connection between nodes outlives the certificates of its handshake. That of a client does not.
func TestDerived_ExpiryEndsOnlyTheConnectionsOfClients(t *testing.T) {
	t.Parallel()
	for role, wantOpen := range map[credential.Role]bool{credential.RoleNode: true, credential.RoleClient: false} {
		bubble.Test(t, func(t *testing.T) {
			secrets := parseSecrets(t, authority.NewSecret())
			store := openDerived(t, secrets)
			ca, err := authority.FromSecret(secrets[0])
			if err != nil {
				t.Fatal(err)
			}
			pair := issue(t, ca, request{Role: role, ValidFrom: time.Now(), ValidFor: time.Minute})
			cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
			if err != nil {
				t.Fatal(err)
			}
			clientEnd, serverEnd := net.Pipe()
			accepted, err := store.Listener(pipeListener{conn: serverEnd}, false, true).Accept()
			if err != nil {
				t.Fatal(err)
			}
			var server sync.WaitGroup
			server.Go(func() { _, _ = io.Copy(io.Discard, accepted) })
			client := tls.Client(clientEnd, ClientConfig(credential.DefaultDomain, store.current().roots, cert))
			if _, err := client.Write([]byte("before")); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Minute)
			if _, err := client.Write([]byte("after")); (err == nil) != wantOpen {
				t.Errorf("%s: got %v, want an open connection: %t", role, err, wantOpen)
			}
			_ = clientEnd.Close()
			server.Wait()
			_ = accepted.Close()
		})
	}
}
