package register

import (
	"slices"
	"testing"
)

func FuzzDecodeConfig(f *testing.F) {
	c := Config{Number: 3, Old: []Member{{"a", "1"}, {"b", "2"}}, New: []Member{{"b", "2"}}}
	f.Add(c.Encode())
	for _, s := range []string{`{"number":-1}`, `{"number":1,"old":[{}]}`, `null`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := DecodeConfig(b)
		if err != nil {
			return
		}
		got, err := DecodeConfig(c.Encode())
		if err != nil || got.Number != c.Number || !slices.Equal(got.Old, c.Old) || !slices.Equal(got.New, c.New) {
			t.Errorf("round trip of %+v = %+v, %v", c, got, err)
		}
	})
}

func TestConfig_EncodeDecode(t *testing.T) {
	c := Config{Number: 3, Old: []Member{{"a", "1"}, {"b", "2"}}, New: []Member{{"b", "2"}, {"c", "3"}}}
	got, err := DecodeConfig(c.Encode())
	if err != nil || got.Number != 3 || !slices.Equal(got.Old, c.Old) || !slices.Equal(got.New, c.New) {
		t.Errorf("%+v, %v", got, err)
	}
	for _, bad := range []string{"", "{}", `{"number":1}`, `{"number":0,"old":[{"node":"a","store":"1"}]}`, "[]"} {
		if _, err := DecodeConfig([]byte(bad)); err == nil {
			t.Errorf("DecodeConfig(%q) succeeded, want an error", bad)
		}
	}
}

// The test tries every change among five members. A step must either keep the old members, or hand
// over to new members of which a majority is synced.
func TestConfigNext_KeepsQuorumsOverlapping(t *testing.T) {
	all := []Member{{"a", "1"}, {"b", "1"}, {"c", "1"}, {"d", "1"}, {"e", "1"}}
	sets := func() (out [][]Member) {
		for bits := 1; bits < 1<<len(all); bits++ {
			var s []Member
			for i, m := range all {
				if bits&(1<<i) != 0 {
					s = append(s, m)
				}
			}
			out = append(out, s)
		}
		return out
	}()
	for _, old := range sets {
		for _, incoming := range append(sets, nil) {
			c := Config{Number: 5, Old: old, New: incoming}
			for _, want := range sets {
				for _, synced := range sets {
					in := func(m Member) bool { return slices.Contains(synced, m) }
					next, ok := c.Next(want, in)
					wantNoStep := slices.Equal(old, want)
					if c.Joint() {
						wantNoStep = !wantNoStep && slices.Equal(incoming, want) && !majority(incoming, in)
					}
					if ok == wantNoStep {
						t.Fatalf("%+v, wanted %+v, synced %+v: %+v, %v", c, want, synced, next, ok)
					}
					if !ok {
						continue
					}
					target := next.Old
					if next.Joint() {
						target = next.New
					}
					if next.Number != 6 || !slices.Equal(target, want) {
						t.Fatalf("%+v, wanted %+v: %+v", c, want, next)
					}
					keepsOld := slices.Equal(next.Old, old)
					if !keepsOld && !(slices.Equal(next.Old, incoming) && majority(incoming, in)) {
						t.Fatalf("%+v dropped the old members in %+v, synced: %+v", c, next, synced)
					}
				}
			}
		}
	}
}
