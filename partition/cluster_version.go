package partition

import (
	"errors"
	"fmt"
	"slices"
)

// ClusterVersion is the version of all formats that processes write, to a disk or to each other, and of their meaning.
// It is neither a binary's release nor Map.Version.
// A binary reads the cluster versions from FirstClusterVersion to HighestClusterVersion. See docs/operate/upgrades.md.
//
// A map has the zero ClusterVersion until its cluster exists. Mark and AppendClusterVersion write
// FirstClusterVersion in its place.
type ClusterVersion uint8

// The cluster versions. To add one, give it a constant and a name in releases, and make it the LatestClusterVersion.
const (
	// FirstClusterVersion is the lowest cluster version that a binary reads. The lower ones are withdrawn.
	FirstClusterVersion ClusterVersion = 2
	// ClusterVersion3 has the formats of release 0.3.0.
	ClusterVersion3 ClusterVersion = 3
	// ClusterVersion4 has the formats of release 0.4.0.
	ClusterVersion4 ClusterVersion = 4
	// LatestClusterVersion is the highest cluster version that users' builds know.
	LatestClusterVersion = ClusterVersion4
	// TrialClusterVersion stands for the cluster version of the next release in tests. It changes a log entry, a
	// file, a Raft command with its effect, and a message: see the callers of IsTrial.
	TrialClusterVersion = LatestClusterVersion + 1
)

// releases has the first release that knows each cluster version. Stored data has these names, so they never change.
// The names of the withdrawn cluster versions tell old data from damaged data.
var releases = [...]string{
	0:                   "0.1.0",
	1:                   "0.2.0",
	FirstClusterVersion: "0.2.0",
	ClusterVersion3:     "0.3.0",
	ClusterVersion4:     "0.4.0",
	TrialClusterVersion: "next",
}

var highestClusterVersion = LatestClusterVersion

// HighestClusterVersion returns the highest cluster version that this binary knows.
func HighestClusterVersion() ClusterVersion { return highestClusterVersion }

// EnableTrialClusterVersion makes this binary know TrialClusterVersion. Only an init function may call it: that of the build
// tag nextclusterversion, or that of a test.
func EnableTrialClusterVersion() { highestClusterVersion = TrialClusterVersion }

// HasClusterTime reports whether servers measure each other's wall clocks.
func (v ClusterVersion) HasClusterTime() bool { return v >= ClusterVersion4 }

// IsTrial reports whether the cluster version is TrialClusterVersion.
func (v ClusterVersion) IsTrial() bool { return v == TrialClusterVersion }

// Mark returns the cluster version with the name of its release. The name is "" if this binary does not know it.
func (v ClusterVersion) Mark() ClusterVersionMark {
	v = max(v, FirstClusterVersion)
	if v > highestClusterVersion {
		return ClusterVersionMark{ClusterVersion: v}
	}
	return ClusterVersionMark{ClusterVersion: v, Release: releases[v]}
}

// ClusterVersionMark is a cluster version with the first release that knows it. Stored data carries both, because an older
// binary must say which release it needs. The format of a ClusterVersionMark never changes.
type ClusterVersionMark struct {
	ClusterVersion ClusterVersion `json:"cluster_version"`
	Release        string         `json:"release"`
}

// Check returns a *ClusterVersionError if the cluster version is withdrawn, or too high for this binary. It returns
// ErrNoClusterVersion for a mark that no binary has written.
func (m ClusterVersionMark) Check() error {
	// Files of older builds name a release, but lack the key "cluster_version". Callers verify the checksum first.
	lacksKey := m.ClusterVersion == 0 && slices.Contains(releases[:], m.Release)
	if !lacksKey && m.ClusterVersion <= FirstClusterVersion && m.Release != releases[m.ClusterVersion] {
		return ErrNoClusterVersion
	}
	if m.ClusterVersion > highestClusterVersion || m != m.ClusterVersion.Mark() { // a trial version is not the real one
		return &ClusterVersionError{Needed: m, Highest: highestClusterVersion}
	}
	return nil
}

// ClusterVersionError means that a binary is too old for a directory, backup, message or cluster, or that its
// cluster version is withdrawn.
type ClusterVersionError struct {
	Needed  ClusterVersionMark
	Highest ClusterVersion // the highest cluster version that the binary knows
}

// Error implements error.
func (e *ClusterVersionError) Error() string {
	if e.Needed.ClusterVersion < FirstClusterVersion {
		return "the data has a withdrawn format: run the cluster with the old binary, save its keys with the old binary's holdfast export, " +
			"and load them into a new cluster with holdfast import; see docs/operate/upgrades.md"
	}
	release := "a later release of holdfast"
	if e.Needed.Release != "" {
		release = fmt.Sprintf("holdfast release %.*q or later", maxReleaseSize, e.Needed.Release)
	}
	return fmt.Sprintf("cluster version %d needs %s, and the binary knows cluster versions up to %d: install that release", e.Needed.ClusterVersion, release, e.Highest)
}

// maxReleaseSize limits the name of a release, in bytes.
const maxReleaseSize = 32

// ErrNoClusterVersion means that the cluster version at the start of the data is missing or damaged.
var ErrNoClusterVersion = errors.New("the cluster version is missing or damaged")

// AppendClusterVersion appends the beginning of an encoding: the cluster version in one byte. Above
// FirstClusterVersion, the length of the release's name in one byte and the name follow.
func AppendClusterVersion(b []byte, v ClusterVersion) []byte {
	if v <= FirstClusterVersion {
		return append(b, byte(FirstClusterVersion))
	}
	release := v.Mark().Release
	return append(append(b, byte(v), byte(len(release))), release...)
}

// ReadClusterVersion reads what AppendClusterVersion has written, and returns the remaining bytes. The error is a
// *ClusterVersionError if this binary does not know the cluster version.
func ReadClusterVersion(b []byte) (v ClusterVersion, rest []byte, err error) {
	switch {
	case len(b) > 0 && ClusterVersion(b[0]) == FirstClusterVersion:
		return FirstClusterVersion, b[1:], nil
	case len(b) > 0 && ClusterVersion(b[0]) < FirstClusterVersion:
		return 0, nil, &ClusterVersionError{Needed: ClusterVersionMark{ClusterVersion: ClusterVersion(b[0])}, Highest: highestClusterVersion}
	case len(b) < 2 || b[1] > maxReleaseSize || len(b) < 2+int(b[1]):
		return 0, nil, ErrNoClusterVersion
	}
	m := ClusterVersionMark{ClusterVersion: ClusterVersion(b[0]), Release: string(b[2 : 2+b[1]])}
	return m.ClusterVersion, b[2+b[1]:], m.Check()
}

// ClusterVersionRange is what the first frame of a connection says about cluster versions. Its format never changes.
type ClusterVersionRange struct {
	Lowest, Highest ClusterVersion     // the sender knows these cluster versions, and all between them
	Cluster         ClusterVersionMark // the cluster version, as far as the sender knows
}

// OwnClusterVersions returns this binary's range. cluster is FirstClusterVersion if the binary knows no higher one.
func OwnClusterVersions(cluster ClusterVersion) ClusterVersionRange {
	return ClusterVersionRange{Lowest: FirstClusterVersion, Highest: highestClusterVersion, Cluster: cluster.Mark()}
}

// Check returns an error unless both the sender and this binary know the cluster version. cluster is this process's
// view of it.
func (r ClusterVersionRange) Check(cluster ClusterVersion) error {
	switch clusterVersion := max(cluster, r.Cluster.ClusterVersion); {
	case r.Cluster.Check() != nil:
		return r.Cluster.Check()
	case clusterVersion > r.Highest:
		return &ClusterVersionError{Needed: clusterVersion.Mark(), Highest: r.Highest}
	case clusterVersion < r.Lowest:
		return fmt.Errorf("the cluster version is %d, and the binary knows only those from %d on: first upgrade to an earlier release", clusterVersion, r.Lowest)
	}
	return nil
}
