// Package database maps Redis's numbered databases onto the single key space that a cluster stores. Keys of database 0
// are stored unchanged, and keys of database N under the prefix ".holdfast/db/N/". Because the prefix contains no
// braces, it preserves a key's hash tag.
//
// The Redis ports, RBAC and the command line use this package. Stored keys and roles depend on the mapping, so it
// must never change.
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
	// Reserved is the prefix of the stored keys of every database except 0, whose keys must not start with it.
	Reserved = ".holdfast/db/"
	// ReservedEnd is the smallest key that follows all keys with the prefix Reserved.
	ReservedEnd = ".holdfast/db0"
)

// Sizes counts keys or bytes per database.
type Sizes [Count]int64

// Add adds the counts in other to s.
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

// Label returns ".holdfast/db/N/", even for database 0. RBAC grants refer to a database by its label.
func (n Number) Label() string { return labels[n] }

// Prefix returns the prefix under which the database's keys are stored. It is empty for database 0.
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

// CutLabel removes a leading Label from text and returns the database that the label names. If text does not start
// with a label, CutLabel returns 0, text, false.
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

// Split returns the database and name of a stored key. ok is false for a reserved key outside any database, such as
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
