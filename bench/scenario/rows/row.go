package rows

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The interfaces through which a row calls a system.
const (
	// Owner and Node call inside a node that is, or is not, the primary of the key. A peer uses its Client instead.
	Owner = "owner"
	Node  = "node"
	// Client is the Go client.
	Client = "client"
	// HTTP sends JSON to a random node.
	HTTP = "http"
	// CLI starts the command for each call.
	CLI = "cli"
)

// The limits of a row.
const (
	maxCount   = 10_000_000
	maxBytes   = 4_000_000
	maxEntries = 50_000
	maxCallers = 10_000
)

// Row is one feature, used through one interface. Its name is FEATURE/INTERFACE/SIZE/CALLERS.
type Row struct {
	Name, Feature, Interface string
	// Count is the number at the end of the feature, or 0.
	Count int
	// Bytes is the length of a string value, and Entries the size of the map in a Document. At most one is set.
	Bytes, Entries int
	Callers        int
}

// Parse returns the row with a name such as "getmany100/http/10B/4".
func Parse(name string) (Row, error) {
	parts := strings.Split(name, "/")
	if len(parts) != 4 {
		return Row{}, fmt.Errorf("row %q is not FEATURE/INTERFACE/SIZE/CALLERS: write it like get/http/10B/64", name)
	}
	r := Row{Name: name, Feature: strings.TrimRight(parts[0], digits), Interface: parts[1]}
	if err := r.parse(parts[0][len(r.Feature):], parts[2], parts[3]); err != nil {
		return Row{}, fmt.Errorf("row %q: %w", name, err)
	}
	return r, nil
}

const digits = "0123456789"

func (r *Row) parse(count, size, callers string) (err error) {
	if r.featureIndex() < 0 {
		return fmt.Errorf("unknown feature %q: use one of %s", r.Feature, featureNames())
	}
	f := r.feature()
	if !slices.Contains(f.interfaces, r.Interface) {
		known := strings.Join(f.interfaces, ", ")
		return fmt.Errorf("%s has no interface %q: use one of %s", f.name, r.Interface, known)
	}
	switch {
	case count == "" && f.count != "" && !f.isCountOptional:
		return fmt.Errorf("%s needs the number of %s: write it like %s100", f.name, f.count, f.name)
	case count != "" && f.count == "":
		return fmt.Errorf("%s takes no number: remove %s", f.name, count)
	case count != "":
		if r.Count, err = parseNumber("the number of "+f.count, count, maxCount); err != nil {
			return err
		}
	}
	if err := r.parseSize(size); err != nil {
		return err
	}
	if r.Callers, err = parseNumber("the number of callers", callers, maxCallers); err != nil {
		return err
	}
	if r.Callers > 1 && (f.layout == bulk || f.start == nil) {
		return fmt.Errorf("%s has only one caller: end the row with /1", f.name)
	}
	return nil
}

func (r *Row) parseSize(size string) (err error) {
	f := r.feature()
	if f.hasNoValue {
		if size != "0B" {
			return fmt.Errorf("%s has no value: use the size 0B", f.name)
		}
		return nil
	}
	unit := strings.TrimLeft(size, digits)
	number := strings.TrimSuffix(size, unit)
	switch factor := map[string]int{"B": 1, "KB": 1e3, "MB": 1e6}[unit]; {
	case factor > 0:
		r.Bytes, err = parseNumber("the size in "+unit, number, maxBytes/factor)
		r.Bytes *= factor
	case unit != "map":
		err = fmt.Errorf("unknown size %q: write it like 10B, 4KB, 1MB or 200map", size)
	case f.layout == machine:
		err = errors.New("the state machine stores strings: use a size like 10B")
	default:
		r.Entries, err = parseNumber("the size of the map", number, maxEntries)
	}
	return err
}

func parseNumber(meaning, text string, limit int) (int, error) {
	number, err := strconv.Atoi(text)
	if err != nil || number < 1 || number > limit {
		return 0, fmt.Errorf("%s is %q: use 1 to %d", meaning, text, limit)
	}
	return number, nil
}

func (r Row) featureIndex() int {
	return slices.IndexFunc(features, func(f feature) bool { return f.name == r.Feature })
}

func (r Row) feature() feature { return features[r.featureIndex()] }

// UsesMachine reports whether the row calls a state machine, and not a table.
func (r Row) UsesMachine() bool { return r.feature().layout == machine }

// isInside reports whether the callers run inside a node.
func (r Row) isInside() bool { return r.Interface == Owner || r.Interface == Node }

// valueSize estimates the bytes of a value.
func (r Row) valueSize() int { return max(r.Bytes, 45*r.Entries, 1) }

// BatchSize returns the number of rows that a load writes with one call: 10,000, or 4 MB.
func (r Row) BatchSize() int { return min(max(4e6/r.valueSize(), 1), 10_000) }

// keys returns the common prefix of the keys that the row uses, and the keys. Rows with the same prefix share them.
// Unless the row asks for another number, there are 10,000 keys or 20 MB, and at least 48.
func (r Row) keys() (prefix string, keys []string) {
	prefix, count := fmt.Sprintf("k%d-%d/", r.Bytes, r.Entries), min(max(20e6/r.valueSize(), 48), 10_000)
	if r.Count > 0 && (r.Feature != "getmany" || r.Count > count) {
		prefix, count = fmt.Sprint("n", r.Count, prefix), r.Count
	}
	return prefix, numbered(prefix, count)
}

func numbered(prefix string, count int) []string {
	keys := make([]string, count)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s%08d", prefix, i)
	}
	return keys
}
