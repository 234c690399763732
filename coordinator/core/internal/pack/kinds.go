package pack

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

// Kinds numbers the struct types that implement an interface T. The index is the kind, at most 127, and
// the element is a zero value of the type. Kind 0 is the nil interface. Never reuse a kind for
// another type.
type Kinds[T any] []T

// nilKind is the kind of the nil interface. No value follows it in an encoding.
const nilKind = 0

// ErrUnknownKind means that an encoding contains a kind of value that this binary does not know.
var ErrUnknownKind = errors.New("unknown kind")

// RBACPolicyChanges are the kinds of changes of the RBAC policy. Log entries and messages contain them.
var RBACPolicyChanges = Kinds[access.Change]{
	1:  access.SetUser{},
	2:  access.DeleteUser{},
	3:  access.CreateToken{},
	4:  access.RevokeToken{},
	5:  access.SetRole{},
	6:  access.DeleteRole{},
	7:  access.RevokeCertificate{},
	8:  access.UnrevokeCertificate{},
	9:  access.SetIssuer{},
	10: access.DeleteIssuer{},
	11: access.RefreshKeys{},
}

// Append appends the kind of v to an encoding, followed by v. It panics if the type is not listed.
func (k Kinds[T]) Append(b []byte, v T) []byte {
	t := reflect.TypeOf(v)
	if t == nil {
		return append(b, nilKind)
	}

	for kind := range k {
		if reflect.TypeOf(k[kind]) == t {
			return Append(append(b, byte(kind)), v)
		}
	}
	panic(fmt.Sprintf("pack: %v is not in the kinds of %v", t, reflect.TypeFor[T]()))
}

// Read decodes a kind and its value. It returns nil for kind 0, and if the decoder has failed.
func (k Kinds[T]) Read(d *Decoder) T {
	var none T
	kind := int(d.readKind())
	if kind == nilKind {
		return none
	}
	if kind >= len(k) || any(k[kind]) == nil {
		d.err = fmt.Errorf("%w %d of %v", ErrUnknownKind, kind, reflect.TypeFor[T]())
		return none
	}

	into := reflect.New(reflect.TypeOf(k[kind]))
	d.Read(into.Interface())
	if d.err != nil {
		return none
	}
	return into.Elem().Interface().(T)
}

// readKind reads the number of a kind (see Kinds). It returns nilKind after an error.
func (d *Decoder) readKind() uint8 {
	if d.err != nil {
		return nilKind
	}
	if len(d.rest) == 0 {
		d.err = errTruncated
		return nilKind
	}

	kind := d.rest[0]
	if kind > maxFixInt {
		d.err = fmt.Errorf("got byte %#x, want a kind", kind)
		return nilKind
	}
	d.rest = d.rest[1:]
	return kind
}
