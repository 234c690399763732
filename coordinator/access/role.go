package access

import (
	"encoding/json"
	strictjson "encoding/json/v2"
	"slices"
	"unicode"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/partition/database"
)

// Role is a named set of permissions. Every user and token is assigned exactly one role.
type Role struct {
	Name       string     `json:"name"`
	Capability Capability `json:"capability"`
	Grants     []Grant    `json:"grants,omitempty"`
	Limits     Limits     `json:"limits,omitzero" cluster_version:"4"`
}

// Limits are the rates per second that a role allows each of its callers at each node. Zero means no limit.
type Limits struct {
	Requests     int64 `json:"requests_per_second,omitempty"`
	WrittenBytes int64 `json:"written_bytes_per_second,omitempty"`
}

// Grant allows verbs for all keys with a prefix. The empty prefix covers all databases. Any other prefix applies to
// a single Redis database. If the prefix begins with a label such as ".holdfast/db/1/", that is the database which the
// label names, and otherwise it is database 0. For example, "." does not cover ".holdfast/db/1/a".
// In a prefix, $sub stands for the subject of a signed token.
type Grant struct {
	Prefix string // arbitrary bytes; "" means all keys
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

// Policy.Authenticate assigns these roles without a lookup. The indexes must match the order of builtInRoles.
var (
	adminRole  = &builtInRoles[0]
	viewerRole = &builtInRoles[3]
)

// coversAllDatabases reports whether the grant applies to every key of every database.
func (g Grant) coversAllDatabases() bool { return g.Prefix == "" }

// verbsIn returns the verbs that the role grants for all keys of a database whose names begin with a prefix. To
// check a single key, pass its name as the prefix. subject is the value of $sub, or "" if there is none.
func (r *Role) verbsIn(db database.Number, prefix, subject string) (verbs Verbs) {
	for i := range r.Grants {
		g := &r.Grants[i]
		grantedDB, grantedPrefix, _ := database.CutLabel(g.Prefix)
		if g.coversAllDatabases() || (grantedDB == db && covers(grantedPrefix, prefix, subject)) {
			verbs |= g.Verbs
		}
	}
	return verbs
}

// verbsEverywhere returns the verbs that the role grants for all keys of all databases.
func (r *Role) verbsEverywhere() (verbs Verbs) {
	for _, g := range r.Grants {
		if g.coversAllDatabases() {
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

// IsOpenEnded reports whether the prefix could end in the middle of a word. For example, a grant for "team1" also
// covers "team10".
func (g Grant) IsOpenEnded() bool {
	last, _ := utf8.DecodeLastRuneInString(g.Prefix)
	return unicode.IsLetter(last) || unicode.IsDigit(last)
}

// grantJSON is the JSON form of a Grant. A prefix that is not valid UTF-8 is encoded in base64.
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
	// encoding/json ignores the case of names, so it would let "Prefix" override "prefix".
	var in grantJSON
	if err := strictjson.Unmarshal(text, &in, strictjson.RejectUnknownMembers(true)); err != nil {
		return err
	}

	switch {
	case (in.Prefix == nil) == (in.PrefixBase64 == nil): // exactly one of the two is required
		return errPrefixMissing
	case in.Prefix != nil:
		g.Prefix = *in.Prefix
	default:
		g.Prefix = string(in.PrefixBase64)
	}
	g.Verbs = in.Verbs
	return nil
}
