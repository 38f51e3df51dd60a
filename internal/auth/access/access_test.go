package access

import (
	"errors"
	"net"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func clientWith(grants []Grant) *Client { return &Client{role: &Role{Grants: grants}} }

func TestRole_Decisions(t *testing.T) {
	t.Parallel()
	client := clientWith([]Grant{
		{Table: "carts", Prefix: "{acme}/", Write: true},
		{Table: "prices"},
		{Table: Any, Prefix: "public/"},
	})
	for _, tc := range []struct {
		table, name string
		read, write bool
	}{
		{"carts", "{acme}/ann", true, true},
		{"carts", "{acme}/", true, true},
		{"carts", "{acme}", false, false},
		{"carts", "", false, false},
		{"carts", "x{acme}/ann", false, false},
		{"carts2", "{acme}/ann", false, false},
		{"Carts", "{acme}/ann", false, false},
		{"prices", "", true, false},
		{"other", "public/a", true, false},
		{"other", "public", false, false},
		{Any, "", false, false},
	} {
		read, write := client.CanRead(tc.table, tc.name), client.CanWrite(tc.table, tc.name)
		if read != tc.read || write != tc.write {
			t.Errorf("%+v: got read %t and write %t", tc, read, write)
		}
	}
	everything := clientWith([]Grant{{Table: Any, Write: true}})
	if !everything.CanWrite(Any, "") || everything.CanWrite("\x01internal", "a") || everything.CanWrite("", "a") {
		t.Error("a grant for all tables must cover exactly the application's tables")
	}
	if !client.CanOpen(TableProtocol) || client.CanOpen("echo") || everything.CanOpen("echo") {
		t.Error("grants must open exactly the protocol of tables")
	}
	empty := clientWith(nil)
	if empty.CanRead("a", "") || empty.CanOpen(TableProtocol) {
		t.Error("a role without grants has a permission")
	}
}

func TestRole_Properties(t *testing.T) {
	t.Parallel()
	text := rapid.StringOfN(rapid.RuneFrom([]rune("ab{}")), 0, 4, -1)
	grant := rapid.Custom(func(t *rapid.T) Grant {
		return Grant{
			Table:  rapid.SampledFrom([]string{"t", "u", Any}).Draw(t, "table"),
			Prefix: text.Draw(t, "prefix"), Write: rapid.Bool().Draw(t, "write"),
		}
	})
	rapid.Check(t, func(t *rapid.T) {
		client := clientWith(rapid.SliceOfN(grant, 0, 3).Draw(t, "grants"))
		extended := clientWith(append([]Grant{grant.Draw(t, "extra")}, client.role.Grants...))
		name, suffix := text.Draw(t, "name"), text.Draw(t, "suffix")
		read, write := client.CanRead("t", name), client.CanWrite("t", name)
		for property, holds := range map[string]bool{
			"writing includes reading":       !write || read,
			"a prefix includes its keys":     !read || client.CanRead("t", name+suffix),
			"a grant removes no permission":  !write || extended.CanWrite("t", name),
			"everything includes each table": !client.CanRead(Any, "") || read,
		} {
			if !holds {
				t.Fatalf("violated: %s", property)
			}
		}
	})
}

func TestPolicy_DeniesUnknownRoles(t *testing.T) {
	t.Parallel()
	withRoles := NewPolicy([]Role{{Name: "reader", Tokens: []string{"one", "two"}}}, Limits{}, Limits{})
	for _, role := range []string{"", "writer", DefaultRole} {
		if _, err := withRoles.Client(Identity{Role: role}); !errors.Is(err, ErrDenied) {
			t.Errorf("role %q: got %v, want ErrDenied", role, err)
		}
	}
	one, _ := withRoles.IdentifyToken("one")
	two, _ := withRoles.IdentifyToken("two")
	if _, found := withRoles.IdentifyToken(""); found || one.Role != "reader" || two.Role != "reader" || one == two {
		t.Errorf("got the identities %v and %v, and %t for no token", one, two, found)
	}
	c, err := NewPolicy(nil, Limits{}, Limits{}).Client(Identity{Role: DefaultRole})
	if err != nil || !c.CanWrite(Any, "") || !c.CanOpen("echo") || c.CanOperate() {
		t.Errorf("without roles, a client certificate must have all data and no operations: %v", err)
	}
}

func mustClient(t *testing.T, p *Policy, name string) *Client {
	t.Helper()
	c, err := p.Client(Identity{Role: "app", Name: name})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestLimits_ApplyPerClientAndPerNode(t *testing.T) {
	t.Parallel()
	roles := []Role{{Name: "app", Limits: Limits{Connections: 2}}}
	p := NewPolicy(roles, Limits{Connections: 1}, Limits{Connections: 3})
	var conns []net.Conn
	connect := func(name, wantInError string) {
		t.Helper()
		runtime.GC() // A client that holds something must keep its count.
		c := mustClient(t, p, name)
		release, err := c.Connect()
		switch {
		case err == nil && wantInError == "":
			conn, _ := net.Pipe()
			conns = append(conns, c.WrapConn(conn, release))
		case wantInError == "" || !errors.Is(err, ErrTooManyConnections) || !strings.Contains(err.Error(), wantInError):
			t.Fatalf("client %s: got %v, want %q", name, err, wantInError)
		}
	}
	connect("a", "")
	connect("a", "")
	connect("a", "Security.ClientLimits")
	connect("b", "")
	connect("b", "Security.TotalClientLimits")
	_ = conns[0].Close()
	_ = conns[0].Close()
	connect("b", "")
	connect("a", "Security.TotalClientLimits")
	if got := OfConn(conns[1]).Used(Connections); got != 1 {
		t.Errorf("client a holds %d connections, want 1", got)
	}
}

func TestPolicy_ForgetsIdleClients(t *testing.T) {
	t.Parallel()
	p := NewPolicy([]Role{{Name: "app"}}, Limits{}, Limits{})
	for i := range 100 {
		mustClient(t, p, strconv.Itoa(i))
	}
	count := func() int {
		p.mu.Lock()
		defer p.mu.Unlock()
		return len(p.clients)
	}
	for deadline := time.Now().Add(time.Minute); count() > 1; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the policy still has %d clients", count())
		}
		runtime.GC()
	}
}

func TestLimits_HaveTheDocumentedValues(t *testing.T) {
	t.Parallel()
	unlimited := Limits{Connections: 1 << 30, Watches: 1 << 30, Bytes: 1 << 40}
	for name, tc := range map[string]struct {
		role, perClient, total Limits
		want                   [resourceCount]int64
	}{
		"one client":       {want: [...]int64{4096, 250_000, 256 << 20}},
		"all clients":      {role: unlimited, want: [...]int64{16_384, 1_000_000, 1 << 30}},
		"few bytes":        {role: Limits{Bytes: 16 << 20}, want: [...]int64{256, 250_000, 16 << 20}},
		"few bytes in all": {total: Limits{Bytes: 32 << 20}, want: [...]int64{512, 250_000, 32 << 20}},
		"explicit connections": {
			role: Limits{Bytes: 16 << 20}, perClient: Limits{Connections: 5000},
			want: [...]int64{5000, 250_000, 16 << 20},
		},
	} {
		c := mustClient(t, NewPolicy([]Role{{Name: "app", Limits: tc.role}}, tc.perClient, tc.total), "a")
		for resource := range resourceCount {
			if err := c.Reserve(resource, tc.want[resource]); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if err := c.Reserve(resource, 1); err == nil {
				t.Errorf("%s: the client holds more than %d %s", name, tc.want[resource], resource)
			}
		}
	}
	for bytes, valid := range map[int64]bool{16 << 20: true, 16<<20 - 1: false} {
		if err := (Limits{Bytes: bytes}).Validate(); (err == nil) != valid {
			t.Errorf("a limit of %d bytes: got %v, want valid: %t", bytes, err, valid)
		}
	}
}
