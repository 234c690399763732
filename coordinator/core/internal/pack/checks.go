package pack

import (
	"fmt"
	"math"
	"reflect"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// valueChecks validate the types that log entries, snapshots and messages share. The decoder applies a
// check wherever its type occurs. internNodeIDs rejects nothing: it only saves memory.
var valueChecks = map[reflect.Type]func(reflect.Value) error{
	reflect.TypeFor[partition.Membership]():        checkWith(checkMembership),
	reflect.TypeFor[partition.Weight]():            checkWith(checkWeight),
	reflect.TypeFor[partition.Settings]():          checkWith(checkSettings),
	reflect.TypeFor[partition.RebalanceSettings](): checkWith((*partition.RebalanceSettings).Validate),
	reflect.TypeFor[access.Policy]():               checkWith((*access.Policy).Validate),
	reflect.TypeFor[access.Role]():                 checkWith(checkRole),
	reflect.TypeFor[[]partition.Configuration]():   checkWith(internNodeIDs),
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

// checkWeight accepts zero, which stands for no weight.
func checkWeight(w *partition.Weight) error {
	if *w == 0 {
		return nil
	}
	return w.Validate()
}

// checkSettings is weaker than Settings.Validate, because the zero value stands for unknown settings.
func checkSettings(s *partition.Settings) error {
	if s.KeyHash != partition.CRC16 {
		return fmt.Errorf("%v: this binary only knows %v; run the same version of holdfast everywhere",
			s.KeyHash, partition.CRC16)
	}

	for _, n := range []int{s.Partitions, s.ReplicationFactor, s.MinInSync, s.ExpectNodes} {
		if n < 0 || n > math.MaxInt32 {
			return fmt.Errorf("number %d in the settings: want 0 to %d", n, math.MaxInt32)
		}
	}
	return nil
}

// checkRole rejects unknown permissions. The RBAC policy finds other errors, and explains them to the operator.
func checkRole(r *access.Role) error {
	if !r.Capability.IsValid() {
		return fmt.Errorf("unknown capability %d", r.Capability)
	}
	for _, g := range r.Grants {
		if g.Verbs > access.AllVerbs {
			return fmt.Errorf("unknown verbs %d", g.Verbs)
		}
	}
	return nil
}

// internNodeIDs makes equal node IDs share their bytes. The library allocates a string for each
// occurrence, and a map names each node thousands of times.
func internNodeIDs(list *[]partition.Configuration) error {
	interned := map[partition.NodeID]partition.NodeID{}
	intern := func(id *partition.NodeID) {
		if _, known := interned[*id]; !known {
			interned[*id] = *id
		}
		*id = interned[*id]
	}

	for i := range *list {
		c := &(*list)[i]
		intern(&c.Primary)
		for _, replicas := range [...][]partition.Replica{c.Replicas, c.Learners, c.Eligible, c.Unavailable} {
			for j := range replicas {
				intern(&replicas[j].Node)
			}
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
