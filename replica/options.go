package replica

import (
	"fmt"
	"reflect"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/fxamacker/cbor/v2"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// Option is one of a single call.
type Option func(*options)

type options struct {
	id    string
	made  uint64
	asked []any
}

// ID has a change of a key carried out once, however often the caller tries and
// through whichever node: a repeat gets the first answer, which is remembered for ten
// minutes, and then ErrTooLate. First is when the caller made the change first: the
// same in each repeat. The answer of an Update is the whole value, and takes room for so long:
// change large ones by a Method. A change that has failed is not remembered.
//
// The same ID with another change of the key is ErrReused. What a Set asks for is its
// value. Of an Update only its caller knows: two functions cannot be compared, so asked
// is what the change depends on, such as an amount. Without it every Update of the key
// with the ID counts as a repeat. For another key an ID is a new one.
func ID(id string, first time.Time, asked ...any) Option {
	return func(o *options) {
		//#nosec G115 -- not negative
		o.id, o.made, o.asked = id, uint64(max(0, first.UnixMilli())), append(o.asked, asked...)
	}
}

// nameOf returns how the options name a change of a key in a table or log; the zero Call if
// they do not.
func nameOf(table, key string, all []Option) (once.Call, error) {
	var o options
	for _, option := range all {
		option(&o)
	}
	if o.id == "" {
		return once.Call{}, nil
	}
	asked := make([]cbor.RawMessage, len(o.asked))
	for i, v := range o.asked {
		b, err := marshal(v)
		if err == nil {
			b, err = said(b, reflect.TypeOf(v)) // a repeat may come from another version of the program
		}
		if err != nil {
			return once.Call{}, fmt.Errorf("replica: what the change %q of %q in %s depends on: %w",
				o.id, key, table, err)
		}
		asked[i] = b
	}
	b, err := writing.Marshal(asked)
	id := string(fields.Append(nil, rowOf(table, key))) + o.id
	return once.Call{ID: id, Made: o.made, Sum: xxhash.Sum64(b)}, err
}
