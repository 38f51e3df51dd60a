package clusterkit

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log/slog"
	"net/http"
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
