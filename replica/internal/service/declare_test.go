package service

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestDeclarations_FitInOneProposal(t *testing.T) {
	t.Parallel()
	format := topology.TableFormat{Codec: "cbor", Kinds: map[string]string{"value": "struct", "value.Z": "bool"}}
	for i := range 1000 {
		format.Kinds[fmt.Sprintf("value.A.%0100d", i)] = "int64"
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
}
