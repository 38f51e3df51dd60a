package clusterkit

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
)

// optionsFrom calls OptionsFromEnv with only the required variables and the given NAME=value pairs.
func optionsFrom(t *testing.T, pairs ...string) (Options, error) {
	t.Helper()
	for _, v := range envVariables(&Options{Config: &Config{}}, &TLS{}) {
		t.Setenv(v.name, "")
		t.Setenv(v.name+"_FILE", "")
	}
	for _, pair := range append([]string{"NODE_ID=n", "HTTP_ADDR=:8080"}, pairs...) {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
	return OptionsFromEnv()
}

func fileWith(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestOptionsFromEnv_SetsFields(t *testing.T) {
	const secret, encoded = "0123456789abcdef", "MDEyMzQ1Njc4OWFiY2RlZg=="
	ca, cert, key := fileWith(t, "ca"), fileWith(t, "cert"), fileWith(t, "key")
	for name, test := range map[string]struct {
		env  []string
		want Options
	}{
		"defaults": {},
		"node": {
			[]string{"NODE_NAME=two", "DATA_DIR=/data", "ZONE=z", "WEIGHT=3", "BOOTSTRAP=true", "NON_VOTER=1"},
			Options{NodeName: "two", DataDir: "/data", Zone: "z", Weight: 3, Bootstrap: true, NonVoter: true},
		},
		"build": {[]string{"APP_BUILD=v1.4.0"}, Options{Build: "v1.4.0"}},
		"cluster": {
			[]string{"CLUSTER_NAME=c", "PARTITION_COUNT=64", "REPLICATION_FACTOR=2", "HASH=md5"},
			Options{Config: &Config{ClusterName: "c", PartitionCount: 64, ReplicationFactor: 2, Hash: "md5"}},
		},
		"failover": {
			[]string{"MIN_LEASE=50ms", "FORWARD_ONLY=true"},
			Options{Failover: Failover{MinLease: 50 * time.Millisecond}, ForwardOnly: true},
		},
		"no crash links":  {[]string{"CRASH_LINKS_OFF=true"}, Options{Failover: Failover{CrashLinksOff: true}}},
		"long withdrawal": {[]string{"WITHDRAW=1m"}, Options{Withdraw: time.Minute, ShutdownTimeout: 81 * time.Second}},
		"IPv6": {
			[]string{"RAFT_ADDR=fd00::5:9001", "GOSSIP_ADDR=[fd00::5]:7946", "JOIN_ADDR=fd00::6:80, db:80"},
			Options{RaftAddr: "[fd00::5]:9001", GossipAddr: "[fd00::5]:7946", JoinAddr: "[fd00::6]:80,db:80"},
		},
		"members": {
			[]string{"INITIAL_MEMBERS=n=10.0.0.1:80,\n m=fd00::6:80", "BOOTSTRAP_EXPECT=2"},
			Options{InitialMembers: []string{"n=10.0.0.1:80", "m=[fd00::6]:80"}, BootstrapExpect: 2},
		},
		"bind": {
			[]string{"HTTP_BIND_ADDR=:1", "RAFT_BIND_ADDR=:2", "GOSSIP_BIND_ADDR=:3", "INSECURE=true"},
			Options{Bind: Bind{":1", ":2", ":3"}, Security: Security{Insecure: true}},
		},
		"TLS": {
			[]string{"TLS_CA=" + ca, "TLS_CERT=" + cert, "TLS_KEY=" + key, "TLS_DOMAIN=d", "TLS_HTTP=mutual"},
			Options{Security: Security{TLS: &TLS{CA: ca, Cert: cert, Key: key, Domain: "d", HTTP: HTTPSMutual}}},
		},
		"secrets": {
			[]string{"AUTH_TOKEN_FILE=" + fileWith(t, secret+"\n"), "GOSSIP_KEYS=" + encoded + ", " + encoded},
			Options{Security: Security{AuthToken: secret, GossipKeys: [][]byte{[]byte(secret), []byte(secret)}}},
		},
		"access": {
			[]string{"ALLOWED_CIDRS=127.0.0.0/8", "HTTP_NAMES=a, b", "FORWARD_SERVICES=kv", "AUTH_READS=true"},
			Options{Security: Security{
				AllowedCIDRs: []string{"127.0.0.0/8"}, HTTPNames: []string{"a", "b"},
				ForwardServices: []string{"kv"}, AuthReads: true,
			}},
		},
		"roles": {
			[]string{
				`ROLES=[{"name":"app","grants":[{"table":"kv","prefix":"a/","write":true}]}]`,
				`CLIENT_LIMITS={"watches":5}`, `TOTAL_CLIENT_LIMITS={"watches":6}`,
			},
			Options{Security: Security{
				Roles:        []ClientRole{{Name: "app", Grants: []Grant{{Table: "kv", Prefix: "a/", Write: true}}}},
				ClientLimits: ClientLimits{Watches: 5}, TotalClientLimits: ClientLimits{Watches: 6},
			}},
		},
	} {
		want := test.want
		want.NodeID, want.HTTPAddr, want.fromEnv = "n", ":8080", true
		if want.Config == nil {
			want.Config = &Config{}
		}
		if got, err := optionsFrom(t, test.env...); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v, want %+v", name, got, err, want)
		}
	}
	o, err := optionsFrom(t, "LOG_LEVEL=warn")
	if err != nil || o.Logger.Enabled(t.Context(), slog.LevelInfo) || !o.Logger.Enabled(t.Context(), slog.LevelWarn) {
		t.Errorf("LOG_LEVEL=warn did not set that level: %v", err)
	}
}

func TestOptionsFromEnv_NamesEveryBadVariable(t *testing.T) {
	long := strings.Repeat("x", 2000)
	check := func(pairs ...string) {
		t.Helper()
		_, err := optionsFrom(t, pairs...)
		for _, pair := range pairs {
			name, _, _ := strings.Cut(pair, "=")
			if !regexp.MustCompile(`\b` + name + `\b`).MatchString(fmt.Sprint(err)) {
				t.Errorf("%.40s, one of %d: the error does not name it: %.200v", pair, len(pairs), err)
			}
		}
		if strings.Contains(fmt.Sprint(err), "s3cret") {
			t.Errorf("the error quotes a secret: %v", err)
		}
	}
	bad := []string{
		"NODE_ID=a b", "HTTP_ADDR=8080", "RAFT_ADDR=:9001", "GOSSIP_ADDR=a:b", "JOIN_ADDR=a:1,b", "HTTP_BIND_ADDR=1",
		"RAFT_BIND_ADDR=2", "GOSSIP_BIND_ADDR=3", "BOOTSTRAP=maybe", "INITIAL_MEMBERS=a:1", "BOOTSTRAP_EXPECT=0",
		"NODE_NAME=" + long, "ZONE=" + long, "WEIGHT=99999999", "FORWARD_ONLY=y", "NON_VOTER=y", "WITHDRAW=-1s",
		"LOG_LEVEL=loud", "CLUSTER_NAME=" + long, "PARTITION_COUNT=99999", "REPLICATION_FACTOR=99", "HASH=crc",
		"ROLE_CHANGE_TIMEOUT=1ms", "CLUSTER_SECRET=s3cret", "CRASH_LINKS_OFF=y", "APP_BUILD=a\tb",
		"MIN_LEASE=1h", "TLS_CA=missing", "TLS_CERT=missing", "TLS_KEY=s3cret", "TLS_DOMAIN=a b",
		"TLS_HTTP=yes", "GOSSIP_KEYS=s3cret!", "AUTH_TOKEN=s3cret", "AUTH_READS=y", "INSECURE=y", "ALLOWED_CIDRS=10",
		`ROLES=[{"name":"app","tokens":["s3cret"]}]`, `CLIENT_LIMITS={"bytes":1}`, "TOTAL_CLIENT_LIMITS=5",
	}
	for _, pair := range append(bad,
		"NODE_ID=", "HTTP_ADDR=", "WITHDRAW=soon", "WEIGHT=-1", "GOSSIP_KEYS=s3cretAA", "GOSSIP_KEYS_FILE=s3cret",
		"AUTH_TOKEN_FILE="+fileWith(t, "\n"), "AUTH_TOKEN_FILE="+fileWith(t, "s3cret"), "ROLES=[] []", "ROLES={}",
		`ROLES=[{"name":"s3cret/Token="}]`,
		`ROLES=[{"s3cret":"app"}]`, `ROLES=[{"name":"app","grants":[{"table":"kv","prefx":"a/"}]}]`,
		"CLUSTER_SECRET_FILE=s3cret", "CLUSTER_SECRET_FILE="+fileWith(t, "s3cret"),
		"ALLOWED_CIDRS=,", // as from "${A},${B}", which must not turn the filter off
		"HTTP_NAMES=*.example.com", "HTTP_NAMES=https://a.example", "HTTP_NAMES=a.example b.example",
	) {
		check(pair)
	}
	check(bad...)
	check("AUTH_TOKEN=s3cret-of-valid-length", "AUTH_TOKEN_FILE="+fileWith(t, "s3cret-of-valid-length"))
}

// The program could still complete these options, so only NewClusterKit can reject them.
func TestOptionsFromEnv_NewClusterKitNamesVariables(t *testing.T) {
	for pair, want := range map[string]string{
		"RAFT_ADDR=10.0.0.5:9001": "CLUSTER_SECRET", "TLS_HTTP=mutual": "TLS_KEY",
		"FORWARD_SERVICES=kv": "FORWARD_SERVICES", "AUTH_READS=true": "AUTH_READS",
	} {
		o, err := optionsFrom(t, pair)
		if err != nil {
			t.Fatalf("%s: %v", pair, err)
		}
		if _, err := NewClusterKit(o); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want an error that names %s", pair, err, want)
		}
	}
}

func TestOptionsFromEnv_DocumentsEveryVariable(t *testing.T) {
	source, err := os.ReadFile("env.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range envVariables(&Options{Config: &Config{}}, &TLS{}) {
		if !strings.Contains(string(source), "//\t"+v.name+" ") {
			t.Errorf("the doc comment does not list %s", v.name)
		}
	}
}

// windowsForms returns text as Notepad and PowerShell save it.
func windowsForms(t *testing.T, text string) []string {
	t.Helper()
	text = strings.ReplaceAll(text, "\n", "\r\n")
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
	if err != nil {
		t.Fatal(err)
	}
	return []string{text, "\uFEFF" + text, wide}
}

func TestOptionsFromEnv_IgnoresHowAValueWasSaved(t *testing.T) {
	same := func(clean, saved string) {
		t.Helper()
		want, err := optionsFrom(t, clean)
		if err != nil {
			t.Fatalf("%q: %v", clean, err)
		}
		if got, err := optionsFrom(t, saved); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, %v, want the options of %q", saved, got, err, clean)
		}
	}
	const key, prefix = "MDEyMzQ1Njc4OWFiY2RlZg==", " crème "
	roles := `[{"name": "app", "grants": [{"table": "kv", "prefix": "` + prefix + `"}]}]`
	for name, value := range map[string]string{
		"CLUSTER_SECRET": authority.NewSecret(), "AUTH_TOKEN": "0123456789abcdef", "GOSSIP_KEYS": key, "ROLES": roles,
	} {
		clean := name + "=" + value
		same(clean, name+"=\uFEFF"+value+"\r")
		same(clean, name+"_FILE="+fileWith(t, value)+"\r")
		same(clean, name+"_FILE="+fileWith(t, "\u00A0"+value+"\u00A0"))
		for _, content := range windowsForms(t, "\n"+value+"\n") {
			same(clean, name+"_FILE="+fileWith(t, content))
		}
	}
	same("ZONE=", "ROLES_FILE=\r")
	same("GOSSIP_KEYS="+key+","+key, "GOSSIP_KEYS_FILE="+fileWith(t, key+"\n"+key+"\n"))
	for _, clean := range []string{
		"INITIAL_MEMBERS=n=a:1", "JOIN_ADDR=a:1,b:2", "ALLOWED_CIDRS=127.0.0.0/8", "HTTP_NAMES=a,b", "JOIN_ADDR=",
		"FORWARD_SERVICES=kv", "GOSSIP_KEYS=" + key,
	} {
		same(clean, clean+",")
		same(clean, strings.ReplaceAll(clean, ",", ", ,")+" ,\r\n")
	}
	if o, err := optionsFrom(t, "ROLES="+roles); err != nil || o.Security.Roles[0].Grants[0].Prefix != prefix {
		t.Errorf("got %+v, %v, want the prefix %q", o.Security.Roles, err, prefix)
	}
}

// A program may pass the bytes of a file as they are.
func TestSecret_MayBeTheContentOfAFileFromWindows(t *testing.T) {
	t.Parallel()
	secret := authority.NewSecret() + "\n"
	start := func(content string) error {
		_, err := NewClusterKit(Options{NodeID: "node-1", HTTPAddr: ":8080", Security: Security{Secret: content}})
		return err
	}
	forms := windowsForms(t, secret)
	for _, content := range forms {
		if err := start(content + content); err != nil {
			t.Errorf("%q: %v", content, err)
		}
	}
	if err := start(forms[2] + secret); !strings.Contains(fmt.Sprint(err), "encoding") {
		t.Errorf("UTF-8 after UTF-16: got %v, want an error that names the encoding", err)
	}
}

func TestOptionsFromEnv_RefusesShellSyntaxInEveryVariable(t *testing.T) {
	names := []string{"CLUSTER_SECRET_FILE", "GOSSIP_KEYS_FILE", "AUTH_TOKEN_FILE", "ROLES_FILE"}
	for _, v := range envVariables(&Options{Config: &Config{}}, &TLS{}) {
		names = append(names, v.name)
	}
	for _, name := range names {
		for value, want := range map[string]string{
			`"/s3cret"`: "quotes", "~/s3cret": "~", "/${A}/s3cret": "${NAME}", "/s3cret # note": "comment",
		} {
			_, err := optionsFrom(t, name+"="+value)
			text := fmt.Sprint(err)
			if !strings.Contains(text, name+": ") || !strings.Contains(text, want) || strings.Contains(text, "s3cret") {
				t.Errorf("%s=%s: got %v, want the name and %q, and not the value", name, value, err, want)
			}
		}
	}
}

func TestDataDir_MisreadDirectoryKeepsItsData(t *testing.T) {
	t.Chdir(t.TempDir())
	const dir = "~/data"
	fromEnv := func() error {
		_, err := optionsFrom(t, "DATA_DIR="+dir)
		return err
	}
	fromProgram := func() error {
		_, err := NewClusterKit(Options{NodeID: "node-1", HTTPAddr: ":8080", DataDir: dir})
		return err
	}
	for _, start := range []func() error{fromProgram, fromEnv} {
		if err := start(); err == nil || strings.Contains(err.Error(), "move") {
			t.Errorf("without data: got %v, want a refusal that advises no move", err)
		}
	}
	if entries, err := os.ReadDir("."); err != nil || len(entries) > 0 {
		t.Fatalf("the refusal has created %v, %v", entries, err)
	}
	path, err := filepath.Abs(dir)
	if err == nil {
		err = os.MkdirAll(filepath.Join(path, "snapshots"), 0o700)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, start := range []func() error{fromProgram, fromEnv} {
		if text := fmt.Sprint(start()); !strings.Contains(text, path) || !strings.Contains(text, "move") {
			t.Errorf("with data: got %s, want the advice to move %s", text, path)
		}
	}
}

// A program that reads DATA_DIR itself may have used the directory with the odd name, so the node must not trim it.
func TestDataDir_ChecksAVariableThatTheProgramHasRead(t *testing.T) {
	volume := t.TempDir()
	t.Setenv("DATA_DIR", "")
	if _, err := NewClusterKit(Options{NodeID: "node-1", HTTPAddr: ":8080", DataDir: volume + "/Disk #2"}); err != nil {
		t.Errorf("an absolute path of the program's own: %v", err)
	}
	for value, isValid := range map[string]bool{volume: true, volume + "\r": false, volume + " # the volume": false} {
		t.Setenv("DATA_DIR", value)
		for _, dir := range []string{value, value + "/node-1"} {
			_, err := NewClusterKit(Options{NodeID: "node-1", HTTPAddr: ":8080", DataDir: dir})
			if (err == nil) != isValid {
				t.Errorf("%q: got %v, want valid = %t", dir, err, isValid)
			}
		}
	}
}

func TestOptionsFromEnv_LocatesASlipInTheRoles(t *testing.T) {
	const token = "s3cret-0123456789abcdef"
	for _, test := range []struct{ slip, want string }{
		{`"grants": [{"table": "a", "write": true}], "grants": [{"table": "kv"}]}]`, "name is repeated"},
		{`"grants": [{"table": "a", "write": true}], "Grants": [{"table": "kv"}]}]`, "name is repeated"},
		{`"grants": [{"table": "kv", "prefix": "a/", "prefix": ""}]}]`, "name is repeated"},
		{`"grants": [{"table": "kv", "prefx": "a/"}]}]`, "unknown: use those of clusterkit.Grant"},
		{`"` + token + `": true}]`, "unknown: use those of clusterkit.ClientRole"},
		{`"` + token + `": 1, "` + token + `": 2}]`, "unknown"},
		{`"streams": [{"` + token + `": 1, "` + token + `": 2}]}]`, "name is repeated"},
		{`"op_erate": true}]`, "unknown"},
		{`"operate": "` + token + `"}]`, "use bool"},
		{`"streams": "` + token + `"}]`, "use []string"},
		{`"limits": {"bytes": 1e99}}]`, "use int64"},
		{`"grants": [{"table": "kv"},]}]`, "last comma"},
		{`// ` + token, "comment"},
		{`“operate”: true}]`, "quotes"},
		{`"streams": [` + token + `]}]`, "quotes"},
		{`"operate": true}`, "bracket"},
		{`"operate": true}] []`, "malformed"},
		{"\"grants\": [{\"table\": \"kv\", \"prefix\": \"cr\xe8me\"}]}]", "UTF-8"},
	} {
		text := "\n[\n" + `{"name": "app", "tokens": ["` + token + `"],` + "\n" + test.slip
		for _, content := range []string{text, "\uFEFF" + strings.ReplaceAll(text, "\n", "\r\n")} {
			_, err := optionsFrom(t, "ROLES_FILE="+fileWith(t, content))
			got := fmt.Sprint(err)
			if !strings.Contains(got, "ROLES_FILE: line 4,") || !strings.Contains(got, test.want) ||
				strings.Contains(got, "s3cret") {
				t.Errorf("%s: got %v, want line 4 and %q, and no token", test.slip, err, test.want)
			}
		}
	}
	for _, slip := range []string{`[{"name": "a" "operate": true}]`, `[{"name": "a}]`, `[] # none`} {
		if _, err := optionsFrom(t, "ROLES="+slip); !strings.Contains(fmt.Sprint(err), "ROLES: line 1, column") {
			t.Errorf("%s in the variable: got %v, want its column", slip, err)
		}
	}
	o, err := optionsFrom(t, `ROLES=[{"Name": "app", "GRANTS": [{"Table": "kv"}], "tokens": null}]`)
	if err != nil || o.Security.Roles[0].Grants[0].Table != "kv" {
		t.Errorf("names in capitals: got %+v, %v", o.Security.Roles, err)
	}
}
