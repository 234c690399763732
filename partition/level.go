package partition

import (
	"errors"
	"fmt"
)

// Level is the version of all forms that processes write, to a disk or to each other, and of their meaning.
// A cluster has one level. A program reads the levels from FirstLevel to HighestLevel. See docs/operate/upgrades.md.
//
// A map has the zero Level until its cluster exists. Mark and AppendLevel write FirstLevel in its place.
type Level uint8

// The levels. To add one, give it a constant and a name in releases, and make it the LatestLevel.
const (
	// FirstLevel is the lowest level that a binary reads. The lower ones are withdrawn.
	FirstLevel Level = 2
	// LatestLevel is the highest level that users' builds know.
	LatestLevel = FirstLevel
	// TrialLevel stands for the level of the next release in tests. It changes a log entry, a file, a Raft
	// command with its effect, and a message: see the callers of IsTrial.
	TrialLevel = LatestLevel + 1
)

// releases has the first release that knows each level. Stored data has these names, so they never change.
// The names of the withdrawn levels tell old data from damaged data.
var releases = [...]string{0: "0.1.0", 1: "0.2.0", FirstLevel: "0.2.0", TrialLevel: "next"}

var highestLevel = LatestLevel

// HighestLevel returns the highest level that this program knows.
func HighestLevel() Level { return highestLevel }

// EnableTrialLevel makes this program know TrialLevel. Only an init function may call it: that of the build
// tag nextlevel, or that of a test.
func EnableTrialLevel() { highestLevel = TrialLevel }

// IsTrial reports whether the level is TrialLevel.
func (l Level) IsTrial() bool { return l == TrialLevel }

// Mark returns the level with the name of its release. The name is "" if this program does not know the level.
func (l Level) Mark() LevelMark {
	l = max(l, FirstLevel)
	if l > highestLevel {
		return LevelMark{Level: l}
	}
	return LevelMark{Level: l, Release: releases[l]}
}

// LevelMark is a level with the first release that knows it. Data has the name with the level, because an older
// program must say which version it needs. The form of a LevelMark never changes.
type LevelMark struct {
	Level   Level  `json:"level"`
	Release string `json:"release"`
}

// Check returns a *LevelError if the level is withdrawn, or too high for this binary. It returns ErrNoLevel for a
// mark that no binary has written.
func (m LevelMark) Check() error {
	if m.Level <= FirstLevel && m.Release != releases[m.Level] {
		return ErrNoLevel
	}
	if m.Level > highestLevel || m != m.Level.Mark() { // a trial level is not the later, real one
		return &LevelError{Needed: m, Highest: highestLevel}
	}
	return nil
}

// LevelError means that a binary is too old for a directory, a backup, a message or a cluster, or that their level
// is withdrawn.
type LevelError struct {
	Needed  LevelMark
	Highest Level // the highest level that the program knows
}

// Error implements error.
func (e *LevelError) Error() string {
	if e.Needed.Level < FirstLevel {
		return fmt.Sprintf("level %d is a withdrawn format: run the cluster with the old binary, save its keys with the old binary's holdfast export, "+
			"and load them into a new cluster with holdfast import; see docs/operate/upgrades.md", e.Needed.Level)
	}
	version := "a later version of holdfast"
	if e.Needed.Release != "" {
		version = fmt.Sprintf("holdfast version %.*q or a later one", maxReleaseSize, e.Needed.Release)
	}
	return fmt.Sprintf("level %d needs %s, and the program knows the levels up to %d: install that version", e.Needed.Level, version, e.Highest)
}

// maxReleaseSize limits the name of a release, in bytes.
const maxReleaseSize = 32

// ErrNoLevel means that data does not begin with a level, or with a damaged one.
var ErrNoLevel = errors.New("the level is missing or damaged")

// AppendLevel appends the beginning of an encoding: the level in one byte. Above FirstLevel, the length of the
// release's name in one byte and the name follow.
func AppendLevel(b []byte, l Level) []byte {
	if l <= FirstLevel {
		return append(b, byte(FirstLevel))
	}
	release := l.Mark().Release
	return append(append(b, byte(l), byte(len(release))), release...)
}

// ReadLevel reads what AppendLevel has written, and returns the remaining bytes. The error is a *LevelError if this
// program does not know the level.
func ReadLevel(b []byte) (l Level, rest []byte, err error) {
	switch {
	case len(b) > 0 && Level(b[0]) == FirstLevel:
		return FirstLevel, b[1:], nil
	case len(b) > 0 && Level(b[0]) < FirstLevel:
		return 0, nil, &LevelError{Needed: LevelMark{Level: Level(b[0])}, Highest: highestLevel}
	case len(b) < 2 || b[1] > maxReleaseSize || len(b) < 2+int(b[1]):
		return 0, nil, ErrNoLevel
	}
	m := LevelMark{Level: Level(b[0]), Release: string(b[2 : 2+b[1]])}
	return m.Level, b[2+b[1]:], m.Check()
}

// LevelRange is what the first frame of a connection says about levels. Its form never changes.
type LevelRange struct {
	Lowest, Highest Level     // the sender knows these levels, and all between them
	Cluster         LevelMark // the cluster's level, as far as the sender knows
}

// OwnLevels returns this program's range. cluster is FirstLevel if the program knows no higher one.
func OwnLevels(cluster Level) LevelRange {
	return LevelRange{Lowest: FirstLevel, Highest: highestLevel, Cluster: cluster.Mark()}
}

// Check returns an error unless both the sender and this program know the cluster's level. cluster is that
// level as far as this program knows.
func (r LevelRange) Check(cluster Level) error {
	switch level := max(cluster, r.Cluster.Level); {
	case r.Cluster.Check() != nil:
		return r.Cluster.Check()
	case level > r.Highest:
		return &LevelError{Needed: level.Mark(), Highest: r.Highest}
	case level < r.Lowest:
		return fmt.Errorf("the cluster has level %d, and the program knows only the levels from %d on: first upgrade to an earlier version", level, r.Lowest)
	}
	return nil
}
