package tablehttp

import (
	"errors"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

func TestCheckCopy_RefusesStateMachinesAndValuesThatWouldBeMisread(t *testing.T) {
	table := func(name, codec string, kinds map[string]string) *topology.Table {
		return &topology.Table{Name: name, Format: topology.TableFormat{Codec: codec, Kinds: kinds}}
	}
	kinds := map[string]string{"value.Count": "int64"}
	old, machine := table("old", "cbor", kinds), table("ledger", "cbor", kinds)
	machine.Options.StateMachine = true
	retagged := table("new", "cbor", map[string]string{"value.total": "int64"})
	retagged.Format.GoNames = map[string][]string{"value.total": {"value.Count"}}
	for want, pair := range map[string][2]*topology.Table{
		`"ledger" is a state machine`: {machine, old},
		"is stored as value.Count":    {old, retagged},
		"has no keys":                 {old, machine},
		`the codec "cbor"`:            {old, table("new", "json", kinds)},
		"value.Count is int64":        {old, table("new", "cbor", map[string]string{"value.Count": "string"})},
	} {
		err := checkCopy(pair[0], pair[1])
		if !errors.Is(err, tableerr.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrInvalid with %q", err, want)
		}
	}
	extended := table("new", "cbor", map[string]string{"value.Count": "int64", "value.Note": "string"})
	if err := checkCopy(old, extended); err != nil {
		t.Errorf("a table with a newer field: %v", err)
	}
}
