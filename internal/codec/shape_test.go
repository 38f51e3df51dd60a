package codec

import (
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// The versions of an account. Email keeps them from having no field in common.
type (
	untaggedPlan struct{ Email, Plan string }
	planAsPlan   struct {
		Email string
		Plan  string `json:"plan"`
	}
	planAsTier struct {
		Email string
		Plan  string `json:"tier"`
	}
	tierAsPlan struct {
		Email string
		Tier  string `json:"plan"`
	}
)

func formatOf[V any](c Codec) topology.TableFormat { return must(For[V](c)).Format() }

// wantFix checks that a program is refused with an error that ends in fix, or accepted if fix is empty.
func wantFix(t *testing.T, name string, stored, program topology.TableFormat, fix string) {
	t.Helper()
	err := stored.CheckReader(program)
	if (err == nil) != (fix == "") || (err != nil && !strings.HasSuffix(err.Error(), fix)) {
		t.Errorf("%s: got %v, want the fix %q", name, err, fix)
	}
}

func TestFormat_RefusesAnotherStoredNameAndPrintsTheTag(t *testing.T) {
	type pinned struct {
		Email string
		Plan  string `json:"tier" cbor:"plan"`
	}
	type numbered struct {
		Email string
		Plan  string `json:"plan,string" cbor:"1,keyasint"`
	}
	type dotted struct {
		Email string
		Plan  string `json:"billing.plan"`
	}
	type onEmail struct {
		Plan string `json:"Email"`
	}
	type swapped struct {
		Email string `json:"plan"`
		Plan  string `json:"Email"`
	}
	type skipped struct {
		Email string
		Plan  string `cbor:"-"`
	}
	custom, wrappedCBOR := wrappingCodec{JSON}, wrappingCodec{CBOR}
	plan, tier := formatOf[planAsPlan](CBOR), formatOf[planAsTier](CBOR)
	for _, tc := range []struct {
		name            string
		stored, program topology.TableFormat
		fix             string
	}{
		{"changed tag", plan, tier, `tag it cbor:"plan"`},
		{"JSON", formatOf[planAsPlan](JSON), formatOf[planAsTier](JSON), `tag it json:"plan"`},
		{"added tag", formatOf[untaggedPlan](CBOR), tier, `tag it cbor:"Plan"`},
		{"removed tag", tier, formatOf[untaggedPlan](CBOR), `tag it cbor:"tier"`},
		{"keyasint", formatOf[numbered](CBOR), tier, `tag it cbor:"1,keyasint"`},
		{"string", formatOf[numbered](JSON), formatOf[planAsTier](JSON), `tag it json:"plan,string"`},
		{"dot", formatOf[dotted](CBOR), tier, `tag it cbor:"billing.plan"`},
		{"the name of a removed field", plan, formatOf[onEmail](CBOR), `tag it cbor:"plan"`},
		{"JSON ignores a cbor tag", formatOf[planAsPlan](JSON), formatOf[pinned](JSON), `tag it json:"plan"`},
		{"the fix", plan, formatOf[pinned](CBOR), ""},
		{"another Go name", plan, formatOf[tierAsPlan](CBOR), ""},
		{"swapped", plan, formatOf[swapped](CBOR), ""},
		{"no longer stored", plan, formatOf[skipped](CBOR), ""},
		{"custom JSON", formatOf[planAsPlan](custom), formatOf[pinned](custom), `cbor:"plan" or json:"plan"`},
		{"custom CBOR", formatOf[planAsPlan](wrappedCBOR), formatOf[planAsTier](wrappedCBOR), `cbor:"plan" or json:"plan"`},
		{"the fix for custom CBOR", formatOf[planAsPlan](wrappedCBOR), formatOf[pinned](wrappedCBOR), ""},
		{"gob", formatOf[planAsPlan](gobCodec{}), formatOf[planAsTier](gobCodec{}), ""},
		{"by order", formatOf[planAsPlan](binaryCodec{}), formatOf[planAsTier](binaryCodec{}), ""},
		{"for one type", formatOf[planAsPlan](planCodec{}), formatOf[planAsTier](planCodec{}), ""},
	} {
		wantFix(t, tc.name, tc.stored, tc.program, tc.fix)
	}
}

type wrappingCodec struct{ Codec }

func (wrappingCodec) Name() string { return "wrapper" }

// These custom codecs ignore tags.
type (
	gobCodec    struct{}
	binaryCodec struct{ gobCodec }
	planCodec   struct{ gobCodec }
)

func (gobCodec) Name() string { return "custom" }

func (gobCodec) Marshal(v any) ([]byte, error) {
	var data bytes.Buffer
	err := gob.NewEncoder(&data).Encode(v)
	return data.Bytes(), err
}

func (gobCodec) Unmarshal(data []byte, v any) error {
	return gob.NewDecoder(bytes.NewReader(data)).Decode(v)
}

func (binaryCodec) Marshal(v any) ([]byte, error) { return binary.Append(nil, binary.BigEndian, v) }

func (binaryCodec) Unmarshal(data []byte, v any) error {
	_, err := binary.Decode(data, binary.BigEndian, v)
	return err
}

func (planCodec) Marshal(v any) ([]byte, error) { return []byte(v.(*planAsPlan).Plan), nil }

func TestFormat_PrintsTheTagOfEachChangedField(t *testing.T) {
	type retagged struct {
		Email string `json:"mail"`
		Plan  string `json:"tier"`
	}
	err := formatOf[planAsPlan](CBOR).CheckReader(formatOf[retagged](CBOR))
	for _, fix := range []string{`tag it cbor:"Email"`, `tag it cbor:"plan"`} {
		if err == nil || !strings.Contains(err.Error(), fix) {
			t.Errorf("got %v, want the fix %q", err, fix)
		}
	}
}

type (
	inField[V any] struct{ Account V }
	inTree[V any]  struct {
		Children []inTree[V]
		Account  V
	}
	atDepth[V any] = deeplyNested[map[string][]*inField[deeplyNested[V]]]
)

func TestFormat_RefusesAnotherStoredNameInNestedTypes(t *testing.T) {
	type renamedParent struct {
		Owner planAsTier `json:"Account"`
	}
	type embedsPlan struct{ planAsPlan }
	type embedsTier struct{ planAsTier }
	type twoPlans struct {
		planAsPlan
		Plan string `json:"next"`
	}
	type twoPlansRetagged struct {
		planAsTier
		Plan string `json:"next"`
	}
	for name, pair := range map[string][2]topology.TableFormat{
		"field":          {formatOf[inField[planAsPlan]](nil), formatOf[inField[planAsTier]](nil)},
		"pointer":        {formatOf[inField[planAsPlan]](nil), formatOf[inField[*planAsTier]](nil)},
		"slice":          {formatOf[[]planAsPlan](nil), formatOf[[]planAsTier](nil)},
		"map":            {formatOf[map[int]planAsPlan](nil), formatOf[map[int]planAsTier](nil)},
		"map key":        {formatOf[map[planAsPlan]int](nil), formatOf[map[planAsTier]int](nil)},
		"renamed parent": {formatOf[inField[planAsPlan]](nil), formatOf[renamedParent](nil)},
		"embedded":       {formatOf[embedsPlan](nil), formatOf[embedsTier](nil)},
		"newly embedded": {formatOf[planAsPlan](nil), formatOf[embedsTier](nil)},
		"shadowed":       {formatOf[twoPlans](nil), formatOf[twoPlansRetagged](nil)},
		"recursive":      {formatOf[inTree[planAsPlan]](nil), formatOf[inTree[planAsTier]](nil)},
		"deep":           {formatOf[atDepth[planAsPlan]](nil), formatOf[atDepth[planAsTier]](nil)},
	} {
		wantFix(t, name, pair[0], pair[1], `tag it cbor:"plan"`)
		wantFix(t, name+", unchanged", pair[0], pair[0], "")
	}
}

func TestFormat_RefusesATagThatMovesTheFieldsOfAnEmbeddedStruct(t *testing.T) {
	type Billing struct{ Plan string }
	type inline struct {
		Email string
		Billing
	}
	type named struct {
		Email   string
		Billing `json:"billing"`
	}
	wantFix(t, "added", formatOf[inline](nil), formatOf[named](nil), "embed it without a name in its tag")
	wantFix(t, "removed", formatOf[named](nil), formatOf[inline](nil), `tag it cbor:"billing"`)
	wantFix(t, "same stored form", formatOf[inline](nil), formatOf[untaggedPlan](nil), "")
}

func TestFormat_RefusesAnotherNumberForAProtobufField(t *testing.T) {
	payment := func(field string) topology.TableFormat {
		sc := schema{Codec: Protobuf.Name(), Kinds: make(map[string]string)}
		sc.addMessage(paymentType("field {type: TYPE_STRING "+field+"}", ""))
		return sc.format()
	}
	stored := payment(`name: "plan" number: 20`)
	wantFix(t, "another number", stored, payment(`name: "plan" number: 21`), "give it the number 20")
	wantFix(t, "another name", stored, payment(`name: "tier" number: 20`), "")
}

type fanOut[V any] struct{ A, B, C V }

func TestFormat_StaysSmall(t *testing.T) {
	if names := formatOf[inTree[untaggedPlan]](nil).GoNames; names != nil {
		t.Errorf("a type without tags has the Go names %v", names)
	}
	type fourLevels[V any] = fanOut[fanOut[fanOut[fanOut[V]]]]
	if count := len(formatOf[fourLevels[fourLevels[fourLevels[int]]]](nil).Kinds); count > 1200 {
		t.Errorf("a type with 3^12 numbers has %d positions, want little more than the 1093 of six levels", count)
	}
	if count := len(formatOf[*structpb.Struct](nil).Kinds); count > 20 {
		t.Errorf("a recursive message has %d positions", count)
	}
}
