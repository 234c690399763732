package pack

import (
	"fmt"
	"math"
	"reflect"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/access"
)

// valueChecks limit the types that log entries, snapshots and messages share. The decoder applies a
// check wherever its type occurs.
var valueChecks = map[reflect.Type]func(reflect.Value) error{
	reflect.TypeFor[partition.Membership]():        checkWith(checkMembership),
	reflect.TypeFor[partition.Settings]():          checkWith(checkSettings),
	reflect.TypeFor[partition.RebalanceSettings](): checkWith((*partition.RebalanceSettings).Validate),
	reflect.TypeFor[access.Table]():                checkWith((*access.Table).Validate),
	reflect.TypeFor[access.Role]():                 checkWith(checkRole),
}

func checkWith[T any](check func(*T) error) func(reflect.Value) error {
	return func(v reflect.Value) error { return check(v.Addr().Interface().(*T)) }
}

func checkMembership(m *partition.Membership) error {
	if !m.IsValid() {
		return fmt.Errorf("unknown membership %d", *m)
	}
	return nil
}

// checkSettings does not refuse all invalid settings, because all zeros stand for unknown ones.
func checkSettings(s *partition.Settings) error {
	if s.KeyHash != partition.CRC16 {
		return fmt.Errorf("%v: this program only knows %v; run the same version of holdfast everywhere", s.KeyHash, partition.CRC16)
	}
	for _, n := range []int{s.Partitions, s.ReplicationFactor, s.MinInSync, s.ExpectNodes} {
		if n < 0 || n > math.MaxInt32 {
			return fmt.Errorf("number %d in the settings: want 0 to %d", n, math.MaxInt32)
		}
	}
	return nil
}

// checkRole refuses unknown rights. The access table refuses other faults, and explains them to the operator.
func checkRole(r *access.Role) error {
	if r.Capability > access.Admin {
		return fmt.Errorf("unknown capability %d", r.Capability)
	}
	for _, g := range r.Grants {
		if g.Verbs > access.AllVerbs {
			return fmt.Errorf("unknown verbs %d", g.Verbs)
		}
	}
	return nil
}

// checkValue applies valueChecks to a decoded value and all its parts.
func (l *layout) checkValue(v reflect.Value) error {
	if !l.hasChecks {
		return nil
	}
	for _, f := range l.fields {
		if err := f.layout.checkValue(v.Field(f.index)); err != nil {
			return err
		}
	}
	switch {
	case l.check != nil:
		return l.check(v)
	case l.shape == pointerShape && !v.IsNil():
		return l.elem.checkValue(v.Elem())
	case l.shape == sliceShape:
		for i := range v.Len() {
			if err := l.elem.checkValue(v.Index(i)); err != nil {
				return err
			}
		}
	}
	return nil
}
