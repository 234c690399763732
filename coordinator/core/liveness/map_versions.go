package liveness

import "time"

// The detector remembers when it first saw each recent version of the map, so that it can tell how long a node has
// been behind.

// observedVersion is a map version, and when the detector first saw it.
type observedVersion struct {
	version    uint64
	observedAt time.Duration
}

// observeVersion records when a version of the map was first seen.
func (d *Detector) observeVersion(now time.Duration, version uint64) {
	if n := len(d.versions); n == 0 || d.versions[n-1].version < version {
		d.versions = append(d.versions, observedVersion{version: version, observedAt: now})
		d.forgetVersions(now)
	}
}

// forgetVersions drops versions that are too old to matter: a node that lacks all the remaining ones
// has already been behind for longer than any limit.
func (d *Detector) forgetVersions(now time.Duration) {
	// Versions are dropped in batches, because dropping them copies the list.
	const minBatch = 64

	obsolete := 0
	for obsolete < len(d.versions)-1 && now-d.versions[obsolete+1].observedAt > 2*mapUnreachedAfter {
		obsolete++
	}
	if obsolete > minBatch {
		d.versions = append([]observedVersion(nil), d.versions[obsolete:]...)
	}
}

// newerVersionSince returns when the first version above the given one was seen, or false if
// there is none.
func (d *Detector) newerVersionSince(version uint64) (time.Duration, bool) {
	for _, v := range d.versions {
		if v.version > version {
			return v.observedAt, true
		}
	}
	return 0, false
}
