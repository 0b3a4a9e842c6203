package round_test

import (
	"reflect"
	"testing"

	"unkai"
	"unkai/internal/core/round"
	"unkai/internal/core/topology"
)

// internal/architecture_test.go keeps I/O, time and concurrency out of this package. This test adds that a state can
// be copied and compared: it refers to no memory but its topology, which never changes.
func TestStatesAreValues(t *testing.T) {
	immutable := map[reflect.Type]bool{reflect.TypeFor[*topology.View](): true, reflect.TypeFor[*topology.Route](): true}
	var check func(path string, typ reflect.Type)
	check = func(path string, typ reflect.Type) {
		switch kind := typ.Kind(); {
		case kind == reflect.Struct:
			for field := range typ.Fields() {
				check(path+"."+field.Name, field.Type)
			}
		case kind == reflect.Array:
			check(path, typ.Elem())
		case kind > reflect.Uint64 && !immutable[typ]:
			t.Errorf("%s is a %v, which a copy would share", path, typ)
		}
	}
	for _, typ := range []reflect.Type{reflect.TypeFor[round.Round](), reflect.TypeFor[round.Read](), reflect.TypeFor[round.Tally]()} {
		check(typ.Name(), typ)
	}
}

// A CAS unique that a client chose must not be treated as one that never repeats.
func TestIsGeneratedCAS(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for unique, want := range map[unkai.Ballot]bool{
		0: false, 5: false, 1 << 20: false, 1_700_000_000: false, unkai.MakeBallot(unkai.Stride-1, 1): false,
		unkai.MakeBallot(unkai.Stride, 1): true, unkai.MakeBallot(1<<40, 1): true, unkai.MakeBallot(1<<40, 2): false,
	} {
		if round.IsGeneratedCAS(&top.View, uint64(unique)) != want {
			t.Errorf("%d: %v", unique, !want)
		}
	}
}
