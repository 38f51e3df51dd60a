package topology

import "slices"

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
	if len(converted.GoNames) == 0 {
		converted.GoNames = nil // Match a decoded snapshot.
	}
	return converted
}

// PresumeGoNames fills in the unknown Go names of f, so that CheckReader refuses a program that has added a tag. A
// position that the program has gets the program's Go name. Any other gets its stored name, as if it never had a tag.
func (f TableFormat) PresumeGoNames(program TableFormat) TableFormat {
	presumed, declared := f.allGoNames(), program.allGoNames()
	for path, names := range presumed {
		if len(names) == 0 && declared[path] == nil {
			presumed[path] = []string{path}
		} else if len(names) == 0 {
			presumed[path] = declared[path]
		}
	}
	f.GoNames = presumed
	return f
}
