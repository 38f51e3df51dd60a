package replica

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"
)

type stamped struct {
	time.Time
	Note string
}

// signed has a form of its own, whatever it embeds.
type signed struct {
	time.Time
	Note string
}

func (s signed) MarshalBinary() ([]byte, error)  { return json.Marshal(s.Note) }
func (s *signed) UnmarshalBinary(b []byte) error { return json.Unmarshal(b, &s.Note) }

// TestFormsOfTheirOwn: a struct has the methods of what it embeds, and would be written as that alone.
func TestFormsOfTheirOwn(t *testing.T) {
	t.Parallel()
	for name, wrong := range map[string]error{
		"a field": wrongOf[struct{ At time.Time }](), "alone": wrongOf[struct{ time.Time }](),
		"a pointer": wrongOf[*url.URL](), "methods of its own": wrongOf[signed](),
	} {
		if wrong != nil {
			t.Errorf("%s: %v", name, wrong)
		}
	}
	if err := wrongOf[stamped](); err == nil ||
		!strings.Contains(err.Error(), "replica.stamped would lose all but the embedded field") {
		t.Errorf("a field beside an embedded time.Time: %v", err)
	}
}
