package resources

import (
	"errors"
	"testing"
)

var errClose = errors.New("close failed")

type pool struct{ closeCalls int }

func newPool() *pool { return new(pool) }

func (p *pool) Close() error {
	p.closeCalls++
	return errClose
}

type owner struct{ Slot }

func TestGetOrCreate_SharesOneValuePerOwner(t *testing.T) {
	a, b := new(owner), new(owner)
	first := GetOrCreate(a, newPool)
	if GetOrCreate(a, newPool) != first {
		t.Error("the second call returned a new value, want the first one")
	}
	if GetOrCreate(b, newPool) == first {
		t.Error("two owners share a value, want one each")
	}
}

func TestClose_ClosesEachValueOnce(t *testing.T) {
	o := new(owner)
	early := GetOrCreate(o, newPool)
	if err := Close(o); !errors.Is(err, errClose) {
		t.Errorf("Close() = %v, want %v", err, errClose)
	}
	late := GetOrCreate(o, newPool)
	if err := Close(o); err != nil {
		t.Errorf("second Close() = %v, want nil", err)
	}
	if early.closeCalls != 1 || late.closeCalls != 1 {
		t.Errorf("got %d and %d Close calls, want 1 and 1", early.closeCalls, late.closeCalls)
	}
}
