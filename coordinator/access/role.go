package access

import (
	"encoding/json"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	strictjson "github.com/go-json-experiment/json"
)

// Role is a named set of permissions. Users and tokens have one role each.
type Role struct {
	Name       string     `json:"name"`
	Capability Capability `json:"capability"`
	Grants     []Grant    `json:"grants,omitempty"`
}

// Grant allows verbs for all keys with a prefix.
type Grant struct {
	Prefix string // Prefix may have any bytes; "" means all keys
	Verbs  Verbs
}

// builtInRoles exist in every cluster, and never change. They are sorted by name.
var builtInRoles = []Role{
	{Name: "admin", Capability: Admin, Grants: []Grant{{Verbs: AllVerbs}}},
	{Name: "backup", Capability: Backup},
	{Name: "operator", Capability: Operate},
	{Name: "viewer", Capability: View},
}

// BuiltInRoles returns the roles that exist in every cluster.
func BuiltInRoles() []Role { return slices.Clone(builtInRoles) }

var (
	adminRole  = &builtInRoles[0]
	viewerRole = &builtInRoles[3]
)

// verbsFor returns the verbs that the role has for all keys with a prefix. A key is such a prefix
// too.
func (r *Role) verbsFor(prefix string) (verbs Verbs) {
	for i := range r.Grants {
		if g := &r.Grants[i]; strings.HasPrefix(prefix, g.Prefix) {
			verbs |= g.Verbs
		}
	}
	return verbs
}

// IsOpenEnded reports whether the prefix ends in the middle of a word: a grant for "team1" also opens
// "team10".
func (g Grant) IsOpenEnded() bool {
	last, _ := utf8.DecodeLastRuneInString(g.Prefix)
	return unicode.IsLetter(last) || unicode.IsDigit(last)
}

// grantJSON is the JSON of a Grant. A prefix that is not UTF-8 is in base64.
type grantJSON struct {
	Prefix       *string `json:"prefix,omitempty"`
	PrefixBase64 []byte  `json:"prefix_base64,omitempty"`
	Verbs        Verbs   `json:"verbs"`
}

// MarshalJSON implements json.Marshaler.
func (g Grant) MarshalJSON() ([]byte, error) {
	out := grantJSON{Verbs: g.Verbs}
	if utf8.ValidString(g.Prefix) {
		out.Prefix = &g.Prefix
	} else {
		out.PrefixBase64 = []byte(g.Prefix)
	}
	return json.Marshal(out)
}

// UnmarshalJSON implements json.Unmarshaler. It requires the prefix, because a grant without one would
// be for all keys.
func (g *Grant) UnmarshalJSON(text []byte) error {
	var in grantJSON
	if err := strictjson.Unmarshal(text, &in, strictjson.RejectUnknownMembers(true)); err != nil { // encoding/json lets "Prefix" replace "prefix"
		return err
	}
	switch {
	case (in.Prefix == nil) == (in.PrefixBase64 == nil):
		return errPrefixMissing
	case in.Prefix != nil:
		g.Prefix = *in.Prefix
	default:
		g.Prefix = string(in.PrefixBase64)
	}
	g.Verbs = in.Verbs
	return nil
}
