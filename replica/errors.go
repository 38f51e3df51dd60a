package replica

import (
	"errors"

	"github.com/skshohagmiah/clusterkit/replica/internal/host"
)

// Errors of a Table's methods; test them with errors.Is.
var (
	// ErrUnavailable: nobody could answer for the key's partition until ctx ended.
	// Nothing was done.
	ErrUnavailable = errors.New("replica: nobody answers for the key's partition")
	// ErrUnknown: ctx has ended before it was known whether the change was carried
	// out. The same call with the same ID tells.
	ErrUnknown = errors.New("replica: the outcome of the change is unknown")
	// ErrTooLate: a call with an ID was first made too long ago to tell whether it was
	// carried out. Nothing was done now.
	ErrTooLate = errors.New("replica: the call with this ID is too old to tell whether it was carried out")
	// ErrReused: the ID was used for another change of the key: see ID. Nothing was done
	// now.
	ErrReused = errors.New("replica: another change of the key had the same ID: use a new one for each change")
	// ErrApart: the keys of a Log's command are of several partitions: see LogOptions.Keys.
	// Nothing was done.
	ErrApart = errors.New("replica: the command's keys are not of one partition")
	// ErrFatal, with ErrUnavailable or ErrUnknown: a change has ended two processes that
	// applied it, and waits for an operator: the text says what he can do.
	ErrFatal = errors.New("replica: the key's partition is out of service")
	// ErrTooFew, with ErrUnavailable or ErrUnknown: fewer copies of the key's partition are
	// in-sync than MinCopies. The text says how many. Nothing was done now.
	ErrTooFew = errors.New("replica: the change is refused")
	// ErrFull, with ErrUnavailable or ErrUnknown: the disk of the key's primary has room only for
	// changes that remove keys, or elements of Maps. Nothing was done now.
	ErrFull = errors.New("replica: remove keys, or make room on the disk")
	// ErrDamaged, with ErrUnavailable or ErrUnknown: the primary cannot use its copy of the key's
	// partition, and nobody took over until ctx ended. The text says what to do.
	ErrDamaged = errors.New("replica: the key's partition is in error")
	// ErrType: a type has something that cannot be stored. The text says what, and what to do.
	ErrType = errors.New("the type cannot be stored")
	// ErrNoTable: the nodes' programs declare no table, or log, of the name. Nothing was done.
	// It comes with ErrUnavailable while only some do: the text names one that does not.
	ErrNoTable = errors.New("replica: the nodes have no such table: declare it there, by New")
)

// ErrOtherType: the value was written by a program in which a field has another type, or the
// arguments of a method. Nothing was done. Fields keep their types: one of another type needs a
// new name.
const ErrOtherType = Error("replica: a field has another type in the program that wrote it: " +
	"give a field that changes its type a new name")

// ErrTooLarge: a change has more than a mebibyte, or a query or an answer more than two. Nothing
// was done, unless the text says that it is the answer to a Log's command.
const ErrTooLarge = Error("replica: the value is too large")

// ErrPanicked: a function of the program has panicked. Nothing was done.
const ErrPanicked = Error("replica: mend the function, which has panicked")

// BusyError, with ErrUnavailable or ErrUnknown: the key's partition had too much to do until ctx
// ended. Its field After says when to come again. Find it with errors.As.
type BusyError = host.BusyError
