package command

import (
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Flags holds the flags of a subcommand, and validates them before the subcommand runs. A number
// or duration must be positive and a list must not be empty, unless that is the flag's default or
// AtLeast sets another limit.
type Flags struct {
	*flag.FlagSet
	systems  []cluster.System
	minimums map[string]int
	argument *func(string) error // points to nil unless Arguments was called
}

// NewFlags wraps a set of flags. The systems are those that its flags can select.
func NewFlags(set *flag.FlagSet, systems []cluster.System) Flags {
	return Flags{set, systems, make(map[string]int), new(func(string) error)}
}

// Arguments lets the subcommand take arguments, before, between and after its flags. It calls add for each.
func (f Flags) Arguments(add func(argument string) error) { *f.argument = add }

// AtLeast sets the smallest value of a numeric flag. A minimum of 0 also lets a list be empty.
func (f Flags) AtLeast(name string, minimum int) { f.minimums[name] = minimum }

func (f Flags) minimum(name string) int {
	if minimum, ok := f.minimums[name]; ok {
		return minimum
	}
	switch f.Lookup(name).DefValue {
	case "", "0", "0s":
		return 0
	}
	return 1
}

func (f Flags) checkRanges() (err error) {
	f.Visit(func(given *flag.Flag) {
		getter, ok := given.Value.(flag.Getter)
		if !ok {
			return
		}
		switch value := getter.Get().(type) {
		case int:
			err = errors.Join(err, checkRange(given.Name, value, f.minimum(given.Name)))
		case float64:
			err = errors.Join(err, checkRange(given.Name, value, f.minimum(given.Name)))
		case time.Duration:
			err = errors.Join(err, checkRange(given.Name, value, f.minimum(given.Name)))
		}
	})
	return err
}

func checkRange[T int | float64 | time.Duration](name string, value T, minimum int) error {
	if value < T(minimum) {
		return fmt.Errorf("-%s is %v: use %v or more", name, value, T(minimum))
	}
	return nil
}

// System declares the flag -system, which takes one name.
func (f Flags) System(chosen *cluster.System, fallback, usage string) {
	One(f, chosen, "system", fallback, usage, f.systems, systemName)
}

// IsSet reports whether the command line has the flag. Call it after the flags are parsed.
func (f Flags) IsSet(name string) (set bool) {
	f.Visit(func(given *flag.Flag) { set = set || given.Name == name })
	return set
}

// Numbers declares a flag that takes comma-separated positive integers.
func (f Flags) Numbers(chosen *[]int, name, defaults, usage string) {
	f.declare(name, defaults, "comma-separated "+usage, func(value string) error {
		*chosen = nil
		for _, element := range Items(value) {
			number, err := strconv.Atoi(element)
			if err != nil || number < 1 {
				return fmt.Errorf("%q is not a positive integer", element)
			}
			*chosen = append(*chosen, number)
		}
		return nil
	})
}

// Items splits a list at commas, and ignores space and empty items. If none is left, it returns one empty item, which
// no flag accepts.
func Items(list string) []string {
	if items := strings.Fields(strings.ReplaceAll(list, ",", " ")); len(items) > 0 {
		return items
	}
	return []string{""}
}

func systemName(s cluster.System) string { return s.Name }

// One declares a flag that selects one of the options by name. The help text lists the names.
func One[T any](f Flags, chosen *T, name, fallback, usage string, options []T, nameOf func(T) string) {
	f.declare(name, fallback, usage+": "+names(options, nameOf), func(value string) (err error) {
		*chosen, err = choose(name, value, options, nameOf)
		return err
	})
}

// List is like One, but the flag takes comma-separated names.
func List[T any](f Flags, chosen *[]T, name, defaults, usage string, options []T, nameOf func(T) string) {
	f.declare(name, defaults, "comma-separated "+usage+": "+names(options, nameOf), func(value string) error {
		*chosen = nil
		if value == "" && f.minimum(name) == 0 {
			return nil
		}
		for _, element := range Items(value) {
			option, err := choose("name", element, options, nameOf)
			if err != nil {
				return err
			}
			*chosen = append(*chosen, option)
		}
		return nil
	})
}

// declare panics if the default is invalid.
func (f Flags) declare(name, fallback, usage string, set func(string) error) {
	f.Func(name, usage, set)
	f.Lookup(name).DefValue = fallback
	if err := set(fallback); err != nil && fallback != "" {
		panic(err)
	}
}

// choose returns the option with the given name. Its error names the kind and lists the options.
func choose[T any](kind, name string, options []T, nameOf func(T) string) (T, error) {
	for _, option := range options {
		if nameOf(option) == name {
			return option, nil
		}
	}
	var none T
	return none, fmt.Errorf("unknown %s %q: use one of %s", kind, name, names(options, nameOf))
}

func names[T any](options []T, nameOf func(T) string) string {
	var all []string
	for _, option := range options {
		all = append(all, nameOf(option))
	}
	return strings.Join(all, ", ")
}
