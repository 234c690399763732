package access

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// Verbs is a set of operations that a caller may perform on keys.
type Verbs uint8

// A role grants these verbs for keys with a prefix.
const (
	Read  Verbs = 1 << iota // the caller may read a value, and learn whether the key exists
	Write                   // the caller may set or delete a value
	List                    // the caller may list keys
	Watch                   // the caller may follow changes

	AllVerbs = Read | Write | List | Watch
)

// verbNames lists the names of the verbs in the order of their bits.
var verbNames = []string{"read", "write", "list", "watch"}

// Names returns the names of the verbs.
func (v Verbs) Names() []string {
	names := []string{}
	for i, name := range verbNames {
		if v&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// String returns the verbs in the form that ParseVerbs accepts, such as "read,write".
func (v Verbs) String() string { return strings.Join(v.Names(), ",") }

// ParseVerbs parses a list of one or more verbs, such as "read,write".
func ParseVerbs(text string) (Verbs, error) {
	var out Verbs
	for name := range strings.SplitSeq(text, ",") {
		i := slices.Index(verbNames, strings.TrimSpace(name))
		if i < 0 {
			return 0, fmt.Errorf("%w: verb %.20q: want read, write, list or watch", ErrInvalid, name)
		}
		out |= 1 << i
	}
	return out, nil
}

// MarshalJSON implements json.Marshaler. The JSON is a list of names.
func (v Verbs) MarshalJSON() ([]byte, error) { return json.Marshal(v.Names()) }

// UnmarshalJSON implements json.Unmarshaler.
func (v *Verbs) UnmarshalJSON(text []byte) (err error) {
	var names []string
	if err := json.Unmarshal(text, &names); err != nil {
		return err
	}
	*v, err = ParseVerbs(strings.Join(names, ","))
	return err
}

// Capability is what a caller may do with the cluster. Up to Admin, each capability includes the lower ones.
type Capability uint8

// The capabilities.
const (
	NoCapability Capability = iota
	View                    // the caller may see the cluster's state, metrics and plans
	Operate                 // the caller may drain nodes, move partitions and free disk space
	Admin                   // the caller may remove nodes, recover partitions, and change who may do what
	Backup                  // the caller may copy all keys and the RBAC policy into a backup; only Admin includes it
)

// capabilityNames is indexed by Capability.
var capabilityNames = []string{"none", "view", "operate", "admin", "backup"}

// IsValid reports whether this binary knows the capability.
func (c Capability) IsValid() bool { return int(c) < len(capabilityNames) }

// includes reports whether c allows everything that needed allows.
func (c Capability) includes(needed Capability) bool {
	outranks := needed < c && c < Admin // Backup comes after Admin, but includes nothing else
	return c == needed || c == Admin || outranks
}

// String returns the capability's name, which UnmarshalText accepts.
func (c Capability) String() string {
	if !c.IsValid() {
		return fmt.Sprintf("capability %d", uint8(c))
	}
	return capabilityNames[c]
}

// MarshalText implements encoding.TextMarshaler.
func (c Capability) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *Capability) UnmarshalText(text []byte) error {
	i := slices.Index(capabilityNames, string(text))
	if i < 0 {
		return fmt.Errorf("%w: capability %.20q: want none, view, operate, admin or backup", ErrInvalid, text)
	}
	*c = Capability(i)
	return nil
}
