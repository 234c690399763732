// Package database maps the numbered databases of Redis to the one key space that a cluster stores. A key of database 0
// is stored under its name, and a key of database N under ".holdfast/db/N/" and its name. The prefix has no braces, so
// it keeps a key's hash tag.
//
// The Redis ports, RBAC and the commands call the package. Stored keys and roles depend on the mapping, so it never changes.
//
// This package is not a supported API: it may change in any release.
package database

import (
	"slices"
	"strconv"
)

// Number is the number of a database, from 0 to Count-1.
type Number uint8

const (
	// Count is the number of databases.
	Count = 16
	// Reserved begins the stored keys of all databases but 0. No key of database 0 begins with it.
	Reserved = ".holdfast/db/"
	// ReservedEnd is the smallest key that follows all keys with the prefix Reserved.
	ReservedEnd = ".holdfast/db0"
)

// Sizes has a number of keys or bytes for each database.
type Sizes [Count]int64

// Add adds the keys of other.
func (s *Sizes) Add(other *Sizes) {
	for n, keys := range other {
		s[n] += keys
	}
}

// Sum returns the total of all databases.
func (s *Sizes) Sum() (sum int64) {
	for _, size := range s {
		sum += size
	}
	return sum
}

var labels = func() (all [Count]string) {
	for n := range all {
		all[n] = Reserved + strconv.Itoa(n) + "/"
	}
	return all
}()

// Label returns ".holdfast/db/N/", also for database 0. A grant names its database in this way.
func (n Number) Label() string { return labels[n] }

// Prefix returns what precedes the names of the database's keys in storage. It is empty for database 0.
func (n Number) Prefix() string {
	if n == 0 {
		return ""
	}
	return n.Label()
}

// Key returns the stored key for a name. For database 0 it returns the name itself, which must not be reserved.
func (n Number) Key(name []byte) []byte {
	if n == 0 {
		return name
	}
	return slices.Concat([]byte(n.Label()), name)
}

// IsReserved reports whether a key or a prefix begins with Reserved.
func IsReserved[T string | []byte](key T) bool { return hasPrefix(key, Reserved) }

// CutLabel returns the database whose Label begins a text, and the rest. Without a label it returns 0, the text and false.
func CutLabel[T string | []byte](text T) (n Number, rest T, found bool) {
	if IsReserved(text) {
		for i, label := range labels {
			if hasPrefix(text, label) {
				return Number(i), text[len(label):], true
			}
		}
	}
	return 0, text, false
}

// Split returns the database and the name of a stored key. ok is false for a reserved key of no database, such as
// ".holdfast/db/0/a" or ".holdfast/db/a". Only HTTP can write such a key.
func Split[T string | []byte](key T) (n Number, name T, ok bool) {
	if n, name, _ = CutLabel(key); n != 0 {
		return n, name, true
	}
	return 0, key, !IsReserved(key)
}

func hasPrefix[T string | []byte](text T, prefix string) bool {
	return len(text) >= len(prefix) && string(text[:len(prefix)]) == prefix
}
