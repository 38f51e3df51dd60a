package statemachine

import (
	"errors"
	"fmt"
	"reflect"
)

func implements[M, I any]() bool { return reflect.TypeFor[M]().Implements(reflect.TypeFor[I]()) }

// needsPointer reports whether a pointer to M implements I, although M does not.
func needsPointer[M, I any]() bool { return implements[*M, I]() && !implements[M, I]() }

// checkMethods returns an error if the machine type M has a method that could not be called, or lacks a Checksum that
// it needs.
func checkMethods[M any](needsChecksum bool) error {
	machine := reflect.TypeFor[M]()
	_, hasChecksum := machine.MethodByName("Checksum")
	switch {
	case needsPointer[M, Syncer]() || needsPointer[M, Batcher]() || needsPointer[M, Migrator]():
		return errors.New("the method Sync, Batch or Migrate has a pointer receiver: return a pointer from open")
	case !needsChecksum || implements[M, Checksummer]():
		return nil
	case needsPointer[M, Checksummer]():
		return errors.New("the method Checksum has a pointer receiver: return a pointer from open")
	case hasChecksum:
		return fmt.Errorf("the method Checksum of %v has another signature: use Checksum() (uint64, error)", machine)
	case machine.Kind() == reflect.Interface:
		return fmt.Errorf("open returns the interface %v, which has no Checksum method: "+
			"embed statemachine.Checksummer in it, or pass statemachine.WithoutChecksum()", machine)
	}
	return fmt.Errorf("%v has no Checksum method, so a faulty build could erase its data unnoticed: "+
		"add Checksum() (uint64, error), or pass statemachine.WithoutChecksum()", machine)
}
