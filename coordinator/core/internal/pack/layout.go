package pack

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// tagName is the key of struct tags. `codec:"-"` leaves a field out.
const tagName = "codec"

// shape is how a Go type is encoded.
type shape uint8

const (
	scalarShape  shape = iota // an integer, a float64 or a bool
	textShape                 // a string of valid UTF-8
	binaryShape               // a string of any bytes
	bytesShape                // a []byte
	arrayShape                // an [N]byte
	structShape               // an array of the fields
	sliceShape                // an array of the elements
	mapShape                  // a map[string]string
	pointerShape              // nil, or the value
)

// layout describes a Go type to the scanner. It is immutable.
type layout struct {
	shape  shape
	size   int64   // the size of the type in memory, in bytes
	elem   *layout // the elements of a slice or a pointer, or the keys and values of a map
	fields []field // the encoded fields of a struct

	check     func(reflect.Value) error // the entry of valueChecks, or nil if the type has none
	hasChecks bool                      // the type or one of its parts has a check
}

// isList reports whether the type is a slice or a map. An empty one is encoded as nil.
func (l *layout) isList() bool {
	return l.shape == sliceShape || l.shape == bytesShape || l.shape == mapShape
}

// field describes one encoded field of a struct.
type field struct {
	index  int // the index in the struct
	layout *layout
	since  partition.ClusterVersion // encodings of lower cluster versions lack the field
}

// ClusterVersionOf returns the cluster version that introduced a field, according to a tag such as
// `cluster_version:"3"` or `cluster_version:"trial"`. It returns 0 if there is no tag, and panics on an invalid one.
func ClusterVersionOf(f reflect.StructField) partition.ClusterVersion {
	tag := f.Tag.Get("cluster_version")
	if tag == "" {
		return 0
	}
	if tag == "trial" {
		return partition.TrialClusterVersion
	}

	n, err := strconv.ParseUint(tag, 10, 8)
	if err != nil || partition.ClusterVersion(n) > partition.LatestClusterVersion {
		panic(fmt.Sprintf("pack: field %s has the unknown cluster version %q", f.Name, tag))
	}
	return partition.ClusterVersion(n)
}

// layouts caches the *layout of each reflect.Type.
var layouts sync.Map

// layoutOf returns the layout of a type, which must not contain itself. It panics if go-msgpack would
// drop a part of the type, or could not decode it. The tests encode every type.
func layoutOf(t reflect.Type) *layout {
	if l, known := layouts.Load(t); known {
		return l.(*layout)
	}

	l := newLayout(t)
	layouts.Store(t, l)
	return l
}

// newLayout computes the layout that layoutOf caches.
func newLayout(t reflect.Type) *layout {
	l := &layout{size: int64(t.Size()), check: valueChecks[t]}
	switch kind := t.Kind(); {
	case isScalar(t):
		l.shape = scalarShape
	case kind == reflect.String:
		l.shape = textShape
	case t == reflect.TypeFor[[]byte]():
		l.shape = bytesShape
	case kind == reflect.Array && t.Elem() == reflect.TypeFor[byte]():
		l.shape = arrayShape
	case kind == reflect.Struct:
		l.shape = structShape
		l.fields = fieldsOf(t)
	case kind == reflect.Slice:
		l.shape = sliceShape
		l.elem = layoutOf(t.Elem())
	case t == reflect.TypeFor[map[string]string]():
		l.shape = mapShape
		l.elem = layoutOf(t.Elem())
	case kind == reflect.Pointer:
		l.shape = pointerShape
		l.elem = layoutOf(t.Elem())
	default:
		panic(fmt.Sprintf("pack: %v cannot be encoded", t))
	}

	l.hasChecks = l.check != nil || (l.elem != nil && l.elem.hasChecks)
	for _, f := range l.fields {
		l.hasChecks = l.hasChecks || f.layout.hasChecks
	}
	return l
}

// isScalar reports whether a type is a bool, a float64 or an integer.
func isScalar(t reflect.Type) bool {
	zero := reflect.Zero(t)
	return t.Kind() == reflect.Bool || t.Kind() == reflect.Float64 || zero.CanInt() || zero.CanUint()
}

// fieldsOf returns the encoded fields of a struct.
func fieldsOf(t reflect.Type) (fields []field) {
	for i := range t.NumField() {
		switch f := t.Field(i); {
		case f.Tag.Get(tagName) == "-":
			continue
		case !f.IsExported():
			panic(fmt.Sprintf("pack: field %s of %v would be lost: export it", f.Name, t))
		case f.Anonymous && f.Tag.Get(tagName) == "":
			// The library would inline the embedded struct, so a field added to it would not be encoded last.
			panic(fmt.Sprintf("pack: embedded field %s of %v needs a name in a %s tag", f.Name, t, tagName))
		case t == reflect.TypeFor[access.Grant]() && f.Name == "Prefix": // keys need not be UTF-8
			fields = append(fields, field{index: i, layout: &layout{shape: binaryShape}})
		default:
			fields = append(fields, field{index: i, layout: layoutOf(f.Type), since: ClusterVersionOf(f)})
		}
	}

	if !slices.IsSortedFunc(fields, func(a, b field) int { return cmp.Compare(a.since, b.since) }) {
		panic(fmt.Sprintf("pack: the fields of %v are not in the order of their cluster versions", t))
	}
	return fields
}
