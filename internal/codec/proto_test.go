package codec

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// paymentType describes one release of a message. The arguments are its additional fields and enum values.
func paymentType(fields, states string) protoreflect.MessageDescriptor {
	text := `name: "payment.proto" syntax: "proto3"
		enum_type {name: "State" value {name: "OPEN" number: 0} ` + states + `}
		message_type {
			name: "Payment"
			oneof_decl {name: "method"}
			nested_type {
				name: "NamedEntry" options {map_entry: true}
				field {name: "key" number: 1 type: TYPE_STRING}
				field {name: "value" number: 2 type_name: ".Payment"}
			}
			field {name: "one" number: 10 type_name: ".Payment"}
			field {name: "list" number: 11 type_name: ".Payment" label: LABEL_REPEATED}
			field {name: "named" number: 12 type_name: ".Payment.NamedEntry" label: LABEL_REPEATED}
			field {name: "state" number: 13 type_name: ".State"}
			field {name: "card" number: 2 type: TYPE_STRING oneof_index: 0}
			field {name: "cash" number: 3 type: TYPE_DOUBLE oneof_index: 0}
			field {name: "coins" number: 4 type: TYPE_FIXED32 oneof_index: 0}
			field {name: "other" number: 5 type_name: ".Payment" oneof_index: 0}
			` + fields + `}`
	var file descriptorpb.FileDescriptorProto
	if err := prototext.Unmarshal([]byte(text), &file); err != nil {
		panic(err)
	}
	return must(protodesc.NewFile(&file, nil)).Messages().Get(0)
}

var (
	oldPaymentType = paymentType("", "")
	newPaymentType = paymentType(`field {name: "voucher" number: 1 type: TYPE_STRING oneof_index: 0}
		field {name: "note" number: 20 type: TYPE_STRING}`, `value {name: "PAID" number: 1}`)
)

// oldPayment and newPayment stand for the generated code of two releases.
type (
	oldPayment struct{ m *dynamicpb.Message }
	newPayment struct{ m *dynamicpb.Message }
)

func (p *oldPayment) ProtoReflect() protoreflect.Message {
	if p.m == nil {
		p.m = dynamicpb.NewMessage(oldPaymentType)
	}
	return p.m
}

func (p *newPayment) ProtoReflect() protoreflect.Message {
	if p.m == nil {
		p.m = dynamicpb.NewMessage(newPaymentType)
	}
	return p.m
}

func parsePayment(t *testing.T, body string) *newPayment {
	t.Helper()
	p := &newPayment{}
	if err := protojson.Unmarshal([]byte(body), p); err != nil {
		t.Fatal(err)
	}
	return p
}

func wantPayment(t *testing.T, stored []byte, want string) {
	t.Helper()
	decode[*oldPayment](t, nil, stored)
	if got := decode[*newPayment](t, nil, stored); !proto.Equal(got, parsePayment(t, want)) {
		t.Errorf("got %v, want %s", got.m, want)
	}
}

// putPayment lets the old release replace a stored value with a JSON body.
func putPayment(t *testing.T, stored []byte, body string) ([]byte, error) {
	t.Helper()
	old := mustFor[*oldPayment](t, nil)
	current := decode[*oldPayment](t, nil, stored)
	updated, err := old.FromJSON([]byte(body), &current)
	if err != nil {
		return nil, err
	}
	return old.Reencode(stored, updated)
}

func TestProtobuf_KnownOneofMemberReplacesAnUnknownOne(t *testing.T) {
	fields := oldPaymentType.Fields()
	stored := encode(t, nil, parsePayment(t, `{"list":[{"voucher":"gift","note":"kept"}]}`))
	payment := decode[*oldPayment](t, nil, stored)
	element := payment.m.Get(fields.ByName("list")).List().Get(0).Message()
	element.Set(fields.ByName("card"), protoreflect.ValueOfString("debit"))
	const want = `{"list":[{"card":"debit","note":"kept"}]}`

	wantPayment(t, encode(t, nil, payment), want)
	updated, err := mustFor[*oldPayment](t, nil).Reencode(stored, payment)
	wantError(t, err, nil)
	wantPayment(t, updated, want)

	// Without the card, the new release would see the voucher again.
	element.Clear(fields.ByName("card"))
	_, err = mustFor[*oldPayment](t, nil).Reencode(updated, payment)
	wantError(t, err, ErrTypeMismatch)
}

func TestProtobuf_RefusesFieldsThatMovedIntoAOneof(t *testing.T) {
	card := encode(t, nil, parsePayment(t, `{"card":"debit"}`))
	voucher := encode(t, nil, parsePayment(t, `{"voucher":"gift"}`))
	_, err := mustFor[*newPayment](t, nil).Decode(append(voucher, card...))
	wantError(t, err, ErrTypeMismatch)
}

func TestProtobuf_FromJSONKeepsUnknownFields(t *testing.T) {
	for _, position := range []string{`{%s}`, `{"one":{%s}}`, `{"other":{%s}}`, `{"named":{"a":{%s}}}`} {
		stored := encode(t, nil, parsePayment(t, fmt.Sprintf(position, `"voucher":"gift","note":"kept","state":1`)))
		for _, member := range []string{`"card":""`, `"cash":1.5`, `"coins":2`, `"other":{"list":[{}]}`} {
			var err error
			stored, err = putPayment(t, stored, fmt.Sprintf(position, member+`,"state":1`))
			wantError(t, err, nil)
			wantPayment(t, stored, fmt.Sprintf(position, member+`,"note":"kept","state":"PAID"`))
		}
	}

	stored := encode(t, nil, parsePayment(t, `{"list":[{"card":"a","note":"kept"}]}`))
	updated, err := putPayment(t, stored, `{"list":[{"card":"b"},{"card":"a"}]}`)
	wantError(t, err, nil)
	wantPayment(t, updated, `{"list":[{"card":"b"},{"card":"a","note":"kept"}]}`)
	for _, body := range []string{`{"list":[{"card":"b"}]}`, `{}`} {
		_, err = putPayment(t, stored, body)
		wantError(t, err, ErrTypeMismatch)
	}
}
