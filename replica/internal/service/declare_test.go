package service

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestDeclarations_FitInOneProposal(t *testing.T) {
	t.Parallel()
	format := topology.TableFormat{Codec: "cbor", Kinds: map[string]string{"value": "struct", "value.Z": "bool"}}
	format.GoNames = make(map[string][]string)
	for i := range 1000 {
		path := fmt.Sprintf("value.A.%0100d", i)
		format.Kinds[path] = "int64"
		format.GoNames[path] = []string{fmt.Sprintf("value.A.F%0100d", i)}
	}
	s := &Service{declared: make(map[string]*declaredTable)}
	for i := range 20 {
		if err := s.DeclareTable(Declaration{Table: topology.Table{Name: fmt.Sprint(i), Format: format}}); err != nil {
			t.Fatal(err)
		}
	}
	declarations := s.Declarations()
	if encoded, err := json.Marshal(declarations); err != nil || len(encoded) > topology.MaxDataValue {
		t.Errorf("the declarations have %d bytes, %v", len(encoded), err)
	}
	if declarations[19].Format.Kinds["value.Z"] != "bool" {
		t.Error("a field at the top level is missing")
	}
	if limited := declarations[19].Format; len(limited.GoNames) != len(limited.Kinds)-2 {
		t.Errorf("%d nested fields have %d Go names", len(limited.Kinds)-2, len(limited.GoNames))
	}
	var log strings.Builder
	s.logger = slog.New(slog.NewTextHandler(&log, nil))
	s.warnOfLimitedFormats()
	if got := strings.Count(log.String(), "too large for the catalog"); got != 20 {
		t.Errorf("got %d warnings, want one for each table", got)
	}
}

func TestDeclarations_KeepALargeFormatAmongManySmallOnes(t *testing.T) {
	t.Parallel()
	large := topology.TableFormat{Codec: "cbor", Kinds: make(map[string]string)}
	large.GoNames = map[string][]string{"value.Base" + topology.InlineSuffix: {"value.Base"}}
	for i := range 1000 {
		path := fmt.Sprintf("value.field_%d", i)
		large.Kinds[path] = "int64"
		large.GoNames[path] = []string{fmt.Sprintf("value.Field%d", i)}
	}
	s := &Service{declared: make(map[string]*declaredTable)}
	for i := range 1000 {
		format := topology.TableFormat{Codec: "raw", Kinds: map[string]string{"value": "string"}}
		if i == 0 {
			format = large
		}
		if err := s.DeclareTable(Declaration{Table: topology.Table{Name: fmt.Sprint(i), Format: format}}); err != nil {
			t.Fatal(err)
		}
	}
	if got := s.Declarations()[0].Format; !reflect.DeepEqual(got, large) {
		t.Errorf("only %d kinds and %d Go names are left", len(got.Kinds), len(got.GoNames))
	}
	var log strings.Builder
	s.logger = slog.New(slog.NewTextHandler(&log, nil))
	if s.warnOfLimitedFormats(); log.Len() > 0 {
		t.Errorf("got the warning %s", &log)
	}
}
