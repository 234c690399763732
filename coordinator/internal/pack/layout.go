package pack

import (
	"fmt"
	"reflect"
	"sync"

	"github.com/holdfast-io/holdfast/transport/access"
)

// tagName is the key of struct tags. `codec:"-"` leaves a field out.
const tagName = "codec"

// shape is how a Go type is encoded.
type shape uint8

const (
	scalarShape  shape = iota // an integer or a bool
	textShape                 // a string of valid UTF-8
	binaryShape               // a string of any bytes
	bytesShape                // []byte
	arrayShape                // [N]byte
	structShape               // an array of the fields
	sliceShape                // an array of the elements
	mapShape                  // map[string]string
	pointerShape              // nil, or the value
)

// layout describes a Go type to the scanner. It is immutable.
type layout struct {
	shape  shape
	size   int64   // of the type in memory, in bytes
	elem   *layout // of a slice or a pointer; the keys and values of a map
	fields []field // the encoded fields of a struct

	check     func(reflect.Value) error // from valueChecks; nil if the type has none
	hasChecks bool                      // the type or one of its parts has a check
}

// isList reports whether the type is a slice or a map. An empty one is encoded as nil.
func (l *layout) isList() bool {
	return l.shape == sliceShape || l.shape == bytesShape || l.shape == mapShape
}

type field struct {
	index  int // in the struct
	layout *layout
}

var layouts sync.Map // *layout by reflect.Type

// layoutOf returns the layout of a type, which must not contain itself. It panics if the library would
// drop a part of the type, or could not decode it. The tests encode every type.
func layoutOf(t reflect.Type) *layout {
	if l, known := layouts.Load(t); known {
		return l.(*layout)
	}
	l := &layout{size: int64(t.Size()), check: valueChecks[t]}
	switch kind := t.Kind(); {
	case kind == reflect.Bool, reflect.Zero(t).CanInt(), reflect.Zero(t).CanUint():
		l.shape = scalarShape
	case kind == reflect.String:
		l.shape = textShape
	case t == reflect.TypeFor[[]byte]():
		l.shape = bytesShape
	case kind == reflect.Array && t.Elem() == reflect.TypeFor[byte]():
		l.shape = arrayShape
	case kind == reflect.Struct:
		l.shape, l.fields = structShape, fieldsOf(t)
	case kind == reflect.Slice:
		l.shape, l.elem = sliceShape, layoutOf(t.Elem())
	case t == reflect.TypeFor[map[string]string]():
		l.shape, l.elem = mapShape, layoutOf(t.Elem())
	case kind == reflect.Pointer:
		l.shape, l.elem = pointerShape, layoutOf(t.Elem())
	default:
		panic(fmt.Sprintf("pack: %v cannot be encoded", t))
	}
	l.hasChecks = l.check != nil || l.elem != nil && l.elem.hasChecks
	for _, f := range l.fields {
		l.hasChecks = l.hasChecks || f.layout.hasChecks
	}
	layouts.Store(t, l)
	return l
}

func fieldsOf(t reflect.Type) (fields []field) {
	for i := range t.NumField() {
		switch f := t.Field(i); {
		case f.Tag.Get(tagName) == "-":
		case !f.IsExported():
			panic(fmt.Sprintf("pack: field %s of %v would be lost: export it", f.Name, t))
		case f.Anonymous && f.Tag.Get(tagName) == "":
			// The library would inline its fields. A new one would then not be at the end.
			panic(fmt.Sprintf("pack: embedded field %s of %v needs a name in a %s tag", f.Name, t, tagName))
		case t == reflect.TypeFor[access.Grant]() && f.Name == "Prefix": // keys may have any bytes
			fields = append(fields, field{index: i, layout: &layout{shape: binaryShape}})
		default:
			fields = append(fields, field{index: i, layout: layoutOf(f.Type)})
		}
	}
	return fields
}
