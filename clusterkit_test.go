package clusterkit

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// go doc shows no fields for an alias, so its comment must list them. An alias may only refer to
// package topology, because the other packages are not public API.
func TestAliases_DocumentEveryField(t *testing.T) {
	fieldsByType := make(map[string][]string)
	for name, value := range map[string]any{
		"Topology": Topology{}, "Node": Node{}, "Partition": Partition{}, "Replica": Replica{}, "Move": Move{},
		"Settings": Settings{}, "Storage": StorageNone,
		"Health": Health{}, "HealthStatus": Healthy, "Problem": Problem{},
		"NotPrimaryError": NotPrimaryError{}, "ReplicaState": ReplicaLearner, "Role": RoleNone,
		"NodeIntent": NodeIntent(""), "Impairment": ImpairmentNone, "Pin": PinNone, "BalanceBy": BalanceByLoad,
	} {
		fieldsByType[name] = exportedFields(reflect.TypeOf(value))
	}
	listItem := regexp.MustCompile(`(?m)^  - (\w+) `)
	for name, doc := range aliasDocs(t) {
		want, ok := fieldsByType[name]
		if !ok {
			t.Errorf("alias %s is missing from this test", name)
		}
		var got []string
		for _, match := range listItem.FindAllStringSubmatch(doc, -1) {
			got = append(got, match[1])
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("the comment of %s lists the fields %v, want %v", name, got, want)
		}
	}
}

// aliasDocs returns the doc comment of each alias in this package, by name. It reports an error
// for an alias that does not refer to package topology.
func aliasDocs(t *testing.T) map[string]string {
	t.Helper()
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	docs := make(map[string]string)
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		var enclosing *ast.GenDecl
		for node := range ast.Preorder(file) {
			if decl, ok := node.(*ast.GenDecl); ok {
				enclosing = decl
			}
			spec, ok := node.(*ast.TypeSpec)
			if !ok || !spec.Assign.IsValid() {
				continue
			}
			target, ok := spec.Type.(*ast.SelectorExpr)
			if !ok || target.X.(*ast.Ident).Name != "topology" {
				t.Errorf("alias %s does not refer to package topology", spec.Name)
			}
			docs[spec.Name.Name] = enclosing.Doc.Text()
		}
	}
	if len(docs) == 0 {
		t.Fatal("found no aliases")
	}
	return docs
}

// exportedFields returns the sorted names of the exported fields, or nil if typ is not a struct.
func exportedFields(typ reflect.Type) []string {
	if typ.Kind() != reflect.Struct {
		return nil
	}
	var names []string
	for _, field := range reflect.VisibleFields(typ) {
		if field.IsExported() {
			names = append(names, field.Name)
		}
	}
	slices.Sort(names)
	return names
}

// fillNonZero sets v to a value that is not zero. It leaves functions and interfaces alone.
// Each string gets the path of its field, so that a test detects swapped fields.
func fillNonZero(v reflect.Value, path string) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(path)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(len(path)))
	case reflect.Uint8:
		v.SetUint(1)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillNonZero(v.Index(0), path)
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
	case reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
			fillNonZero(v.Elem(), path)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Type().Field(i); field.IsExported() {
				fillNonZero(v.Field(i), path+"."+field.Name)
			}
		}
	default:
	}
}

// checkAllFieldsSet reports each zero field of a struct.
func checkAllFieldsSet(t *testing.T, value any) {
	t.Helper()
	v := reflect.ValueOf(value)
	for i := range v.NumField() {
		if v.Field(i).IsZero() {
			t.Errorf("%T.%s is zero, want a copied value", value, v.Type().Field(i).Name)
		}
	}
}

func TestOptions_ConversionKeepsEveryField(t *testing.T) {
	want := Options{
		Logger:         slog.Default(),
		Registerer:     prometheus.NewRegistry(),
		TracerProvider: noop.NewTracerProvider(),
		Network:        simnet.New(1).Host("127.0.0.1"),
		Clock:          lease.BootClock(),
		Security:       Security{Authorize: func(*http.Request) error { return nil }},
	}
	fillNonZero(reflect.ValueOf(&want).Elem(), "Options")
	internal := internalOptions(want)
	checkAllFieldsSet(t, internal)
	checkAllFieldsSet(t, *internal.TLS)
	checkAllFieldsSet(t, *internal.Config)
	checkCopied(t, reflect.ValueOf(want), internal)
}

// checkCopied checks that each field of Options, or of one of its groups, has the same value in internal.
func checkCopied(t *testing.T, group reflect.Value, internal config.Options) {
	t.Helper()
	for field, want := range group.Fields() {
		if !field.IsExported() {
			continue
		}
		name := field.Name
		if slices.Contains([]string{"Bind", "Config", "Failover", "Security"}, name) {
			checkCopied(t, reflect.Indirect(want), internal)
			continue
		}
		if group.Type() == reflect.TypeFor[Bind]() {
			name = strings.Replace(name, "Addr", "BindAddr", 1)
		}
		got := reflect.ValueOf(internal).FieldByName(name)
		if !got.IsValid() {
			got = reflect.ValueOf(*internal.Config).FieldByName(name)
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s = %v, want %v", name, got, want)
		}
	}
}

func TestOptions_ConfigWithOnlySettingsMatchesAnyCluster(t *testing.T) {
	c, err := config.New(internalOptions(Options{
		NodeID: "node-2", HTTPAddr: ":8081", JoinAddr: "127.0.0.1:8080", Config: &Config{HealAfter: time.Hour},
	}))
	if err != nil {
		t.Fatal(err)
	}
	mismatches := c.Mismatches(topology.Config{ClusterName: "shop", PartitionCount: 7, ReplicationFactor: 2}, "md5")
	if len(mismatches) > 0 || c.Settings != (Settings{HealAfter: time.Hour}) {
		t.Errorf("got the mismatches %v and the settings %+v, want only HealAfter", mismatches, c.Settings)
	}
}

func TestConstants_MatchInternalValues(t *testing.T) {
	got := []string{
		string(ProfileLocal), string(ProfileLAN), string(ProfileWAN),
		string(HTTPPlain), string(HTTPS), string(HTTPSMutual),
	}
	want := []string{
		string(config.ProfileLocal), string(config.ProfileLAN), string(config.ProfileWAN),
		string(config.HTTPPlain), string(config.HTTPS), string(config.HTTPSMutual),
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A newcomer should be able to read the list of methods. Group related calls, as Admin does, or keep them internal.
func TestClusterKit_HasFewMethods(t *testing.T) {
	const limit = 45
	if got := reflect.TypeFor[*ClusterKit]().NumMethod(); got > limit {
		t.Errorf("ClusterKit has %d exported methods, want at most %d", got, limit)
	}
}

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
		`ROLES=[{"s3cret":"app"}]`, `ROLES=[{"name":"app","grants":[{"table":"kv","prefx":"a/"}]}]`,
		"CLUSTER_SECRET_FILE=s3cret", "CLUSTER_SECRET_FILE="+fileWith(t, "s3cret"),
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
