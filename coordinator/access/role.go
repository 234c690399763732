package access

import (
	"encoding/json"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	strictjson "github.com/go-json-experiment/json"

	"github.com/holdfast-io/holdfast/partition/database"
)

// Role is a named set of permissions. Users and tokens have one role each.
type Role struct {
	Name       string     `json:"name"`
	Capability Capability `json:"capability"`
	Grants     []Grant    `json:"grants,omitempty"`
}

// Grant allows verbs for all keys with a prefix. The empty prefix covers all databases. Any other one covers keys of one
// database: that whose label it begins with, or else database 0. So "." does not cover ".holdfast/db/1/a".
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

// verbsIn returns the verbs that the role has for all keys of a database whose names have a prefix. A name is such a
// prefix too.
func (r *Role) verbsIn(db database.Number, prefix string) (verbs Verbs) {
	for i := range r.Grants {
		g := &r.Grants[i]
		if own, granted, _ := database.CutLabel(g.Prefix); g.Prefix == "" || (own == db && strings.HasPrefix(prefix, granted)) {
			verbs |= g.Verbs
		}
	}
	return verbs
}

// verbsEverywhere returns the verbs that the role has for all keys of all databases.
func (r *Role) verbsEverywhere() (verbs Verbs) {
	for _, g := range r.Grants {
		if g.Prefix == "" {
			verbs |= g.Verbs
		}
	}
	return verbs
}

// IsVoid reports whether the grant covers no key: its prefix is reserved, but names no database.
func (g Grant) IsVoid() bool {
	db, prefix, _ := database.CutLabel(g.Prefix)
	return db == 0 && database.IsReserved(prefix)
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
