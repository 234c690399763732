package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

// A job never reads a key that its caller may only write. The value would count towards the limits of the job, so an
// error or a wait for memory would reveal its size. The job does not need the value either, because such a caller can
// only replace or delete the key unconditionally.

// writeOnlyKeys returns the keys of some plans that the caller may not read, or nil. A watched key is never among them,
// because WATCH had the permission, and EXEC must compare the ETag.
func (c *conn) writeOnlyKeys(m *multi, plans []plan) (keys map[string]bool) {
	for i := range plans {
		if plans[i].verbs != access.Write { // any other plan has required the permission to read
			continue
		}
		for _, key := range plans[i].keys {
			if c.mayRead(key) || m.findWatched(key) != nil {
				continue
			}
			if keys == nil {
				keys = map[string]bool{}
			}
			keys[string(key)] = true
		}
	}
	return keys
}

func (c *conn) mayRead(key []byte) bool {
	return c.client.session == nil || c.client.session.MayRead(string(key))
}

// excludeWriteOnly marks the job's copies of write-only keys as unread, and returns the others.
func (j *job) excludeWriteOnly(copies []*value) []*value {
	if j.writeOnly == nil {
		return copies
	}
	for _, v := range copies {
		v.isUnread = j.writeOnly[string(v.key)]
	}
	return slices.DeleteFunc(slices.Clone(copies), func(v *value) bool { return v.isUnread })
}
