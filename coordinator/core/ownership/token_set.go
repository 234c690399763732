package ownership

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// tokenSet is a set of ownerships. It is a map because a node may give back thousands at the same time.
type tokenSet map[partition.OwnerToken]struct{}

func (s tokenSet) has(t partition.OwnerToken) bool {
	_, has := s[t]
	return has
}

func (s tokenSet) remove(list []partition.OwnerToken) {
	for _, t := range list {
		delete(s, t)
	}
}

func (s tokenSet) sorted() []partition.OwnerToken {
	list := make([]partition.OwnerToken, 0, len(s))
	for t := range s {
		list = append(list, t)
	}
	slices.SortFunc(list, func(a, b partition.OwnerToken) int { return cmp.Compare(a.Token, b.Token) })
	return list
}
