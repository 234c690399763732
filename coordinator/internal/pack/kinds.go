package pack

import (
	"fmt"
	"reflect"

	"github.com/holdfast-io/holdfast/transport/access"
)

// Kinds numbers the struct types that implement an interface T. The index is the kind, at most 127, and
// the element is a zero value of the type. Kind 0 is the nil interface. Never use a kind again for
// another type.
type Kinds[T any] []T

// AccessChanges are the kinds of changes of the access table. Log entries and messages contain them.
var AccessChanges = Kinds[access.Change]{
	1: access.SetUser{},
	2: access.DeleteUser{},
	3: access.CreateToken{},
	4: access.RevokeToken{},
	5: access.SetRole{},
	6: access.DeleteRole{},
	7: access.RevokeCertificate{},
	8: access.AcceptCertificate{},
}

// Append appends the kind of v to an encoding, and then v. It panics if the type has no kind.
func (k Kinds[T]) Append(b []byte, v T) []byte {
	t := reflect.TypeOf(v)
	if t == nil {
		return append(b, 0)
	}
	for kind := range k {
		if reflect.TypeOf(k[kind]) == t {
			return Append(append(b, byte(kind)), v)
		}
	}
	panic(fmt.Sprintf("pack: %v is not in the kinds of %v", t, reflect.TypeFor[T]()))
}

// Read decodes a kind and its value. It returns nil for kind 0, and if the decoder has an error.
func (k Kinds[T]) Read(d *Decoder) (v T) {
	kind := int(d.readNumber())
	if kind == 0 {
		return v
	}
	if kind >= len(k) || any(k[kind]) == nil {
		d.err = fmt.Errorf("%w %d of %v", ErrUnknownKind, kind, reflect.TypeFor[T]())
		return v
	}
	into := reflect.New(reflect.TypeOf(k[kind]))
	if d.Read(into.Interface()); d.err != nil {
		return v
	}
	return into.Elem().Interface().(T)
}
