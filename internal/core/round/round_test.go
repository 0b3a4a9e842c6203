package round_test

import (
	"reflect"
	"testing"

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
