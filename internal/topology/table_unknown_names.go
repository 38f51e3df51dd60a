package topology

import (
	"fmt"
	"maps"
	"slices"
)

// Before release 0.1.0, the catalog had no Go names, and described the type of a custom codec without its tags. This
// file makes such a format, from a DataDir or a backup, accept the program that has written it.

// CustomEncodingSuffix ends the key in TableFormat.Kinds that marks a position with an encoding of its own.
const CustomEncodingSuffix = "[encoding]"

// WithUnknownGoNames converts a format from before release 0.1.0. Each position gets an empty list of Go names, which
// CheckReader never refuses. A custom codec loses its positions, so that the next program records them again.
func (f TableFormat) WithUnknownGoNames() TableFormat {
	const rootMark = "value" + CustomEncodingSuffix
	isBuiltIn := slices.Contains([]string{"raw", "cbor", "json", "protobuf"}, f.Codec) && f.Kinds[rootMark] == ""
	converted := TableFormat{Codec: f.Codec, Kinds: make(map[string]string), GoNames: make(map[string][]string)}
	for path, kind := range f.Kinds {
		if isBuiltIn || path == rootMark {
			converted.Kinds[path], converted.GoNames[path] = kind, nil
		}
	}
	return converted.Merge(TableFormat{}) // That gives it the form of a decoded snapshot.
}

// CheckFirstReader adds to CheckReader for a format that has only unknown Go names. Suppose that the table has the
// field "plan", and the program has "tier" instead. That may be a changed tag, which would hide the stored values.
// Once a program has registered, its Go names decide.
func (f TableFormat) CheckFirstReader(program TableFormat) error {
	for _, names := range f.allGoNames() {
		if len(names) > 0 || f.Codec != program.Codec {
			return nil
		}
	}
	stored, declared := f.fieldsByParent(), program.fieldsByParent()
	for _, parent := range slices.Sorted(maps.Keys(stored)) {
		removed, added := without(stored[parent], declared[parent]), without(declared[parent], stored[parent])
		if len(removed) > 0 && len(added) > 0 {
			return fmt.Errorf("the table has the field %s and this program has %s instead, which may be a changed "+
				"tag: first use the type that the old build had, and change it in a rollout", removed[0], added[0])
		}
	}
	return nil
}
