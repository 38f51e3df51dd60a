package stats

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Differences describes how the Options and the Format of an accepted declaration differ from the record t.
// Each element is one sentence with both settings. The result is nil if there is no difference.
func Differences(t *topology.Table, declared topology.Table) []string {
	var differences []string
	compare := func(setting string, recorded, declared any) {
		if recorded != declared {
			differences = append(differences,
				fmt.Sprintf("%s is %v in the table, but %v in the program", setting, recorded, declared))
		}
	}
	compare("TTL", t.Options.TTL, declared.Options.TTL)
	compare("PrimaryOnly", t.Options.PrimaryOnly, declared.Options.PrimaryOnly)
	compare("WallClockTTL", t.Options.WallClockTTL, declared.Options.WallClockTTL)
	var missing []string
	for _, path := range slices.Sorted(maps.Keys(t.Format.Kinds)) {
		if kind, shared := declared.Format.Kinds[path]; shared {
			compare(path, t.Format.Kinds[path], kind)
		} else {
			missing = append(missing, path)
		}
	}
	if len(missing) > 0 {
		differences = append(differences, "the table has "+listFields(missing)+", which the program ignores")
	}
	return differences
}

// listFields joins the positions of fields for a message. It omits the end of a long list.
func listFields(paths []string) string {
	const maxListed = 5
	if len(paths) > maxListed {
		return fmt.Sprintf("%s and %d more", strings.Join(paths[:maxListed], ", "), len(paths)-maxListed)
	}
	return strings.Join(paths, ", ")
}
