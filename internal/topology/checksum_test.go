package topology

import (
	"reflect"
	"testing"
)

func TestChecksum_DependsOnlyOnWhatIsStored(t *testing.T) {
	t.Parallel()
	type record struct {
		Name  string            `json:"name"`
		Count int               `json:"count"`
		List  []string          `json:"list"`
		Map   map[string]string `json:"map"`
		Pause *Pause            `json:"pause"`
	}
	type laterRecord struct {
		Added   []int  `json:"added,omitempty"`
		Renamed int64  `json:"count,omitempty"`
		Name    string `json:"name"`
		local   bool
	}
	for name, tt := range map[string]struct {
		a, b    any
		areSame bool
	}{
		"a later release":       {record{Name: "a", Count: 2}, laterRecord{Name: "a", Renamed: 2, local: true}, true},
		"an embedded struct":    {Offsets{Epoch: 1}, struct{ Offsets }{Offsets{Epoch: 1}}, true},
		"empty instead of nil":  {record{}, record{List: []string{}, Map: map[string]string{}}, true},
		"the time of a failure": {Node{ID: "a", Since: 1}, Node{ID: "a", Since: 2}, true},
		"a new field in use":    {record{Name: "a"}, laterRecord{Name: "a", Added: []int{1}}, false},
		"an empty element":      {record{}, record{List: []string{""}}, false},
		"an empty map value":    {record{}, record{Map: map[string]string{"a": ""}}, false},
		"an empty record":       {record{}, record{Pause: &Pause{}}, false},
		"another order":         {[]string{"a", "b"}, []string{"b", "a"}, false},
		"swapped fields":        {Offsets{Epoch: 1, Revision: 2}, Offsets{Epoch: 2, Revision: 1}, false},
		"swapped map values":    {map[string]int{"a": 1, "b": 2}, map[string]int{"a": 2, "b": 1}, false},
	} {
		h := hasher{}
		if got := h.hashValue(reflect.ValueOf(tt.a)) == h.hashValue(reflect.ValueOf(tt.b)); got != tt.areSame {
			t.Errorf("%s: the checksums are equal: got %t, want %t", name, got, tt.areSame)
		}
	}
}

func TestChecksum_CoversEveryField(t *testing.T) {
	t.Parallel()
	var topo Topology
	changeEachValue(t, "Topology", reflect.ValueOf(&topo).Elem(), func(path string, change func()) {
		before := topo.Checksum()
		change()
		if got, want := topo.Checksum() != before, path != "Topology.Nodes.Since"; got != want {
			t.Errorf("%s changes the checksum: got %t, want %t", path, got, want)
		}
	})
}

// changeEachValue passes try a function for each exported part of the zero value v, which sets that part.
func changeEachValue(t *testing.T, path string, v reflect.Value, try func(path string, change func())) {
	switch kind := v.Kind(); {
	case kind == reflect.Bool:
		try(path, func() { v.SetBool(true) })
	case v.CanInt():
		try(path, func() { v.SetInt(1) })
	case v.CanUint():
		try(path, func() { v.SetUint(1) })
	case kind == reflect.String:
		try(path, func() { v.SetString("a") })
	case kind == reflect.Pointer:
		try(path, func() { v.Set(reflect.New(v.Type().Elem())) })
		changeEachValue(t, path, v.Elem(), try)
	case kind == reflect.Slice:
		try(path, func() { v.Set(reflect.MakeSlice(v.Type(), 1, 1)) })
		changeEachValue(t, path, v.Index(0), try)
	case kind == reflect.Map:
		key, value := reflect.Zero(v.Type().Key()), reflect.New(v.Type().Elem()).Elem()
		v.Set(reflect.MakeMap(v.Type()))
		try(path, func() { v.SetMapIndex(key, value) })
		changeEachValue(t, path, value, func(path string, change func()) {
			try(path, func() { change(); v.SetMapIndex(key, value) })
		})
	case kind == reflect.Struct:
		for field, value := range v.Fields() {
			if field.Tag.Get("json") == "-" {
				t.Errorf("%s.%s is in no snapshot: make hashValue skip it", path, field.Name)
			} else if field.IsExported() {
				changeEachValue(t, path+"."+field.Name, value, try)
			}
		}
	default:
		t.Errorf("%s has the kind %s: teach it to hashValue", path, kind)
	}
}
