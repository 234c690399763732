package partition

import (
	"bytes"
	"errors"
	"strings"
	"testing"
)

func init() { EnableTrialLevel() }

func TestLevelRangeIsChecked(t *testing.T) {
	t.Parallel()
	first := FirstLevel.Mark()
	later := LevelMark{Level: TrialLevel + 1, Release: "7.0.0"}
	for name, test := range map[string]struct {
		theirs  LevelRange
		cluster Level
		want    string // a part of the error; "": none
	}{
		"an older peer before the level rises": {LevelRange{Highest: LatestLevel, Cluster: first}, LatestLevel, ""},
		"an older peer afterwards":             {LevelRange{Highest: LatestLevel, Cluster: first}, TrialLevel, `needs holdfast version "next"`},
		"a peer that has not heard of it":      {OwnLevels(FirstLevel), TrialLevel, ""},
		"a peer that has heard of it first":    {OwnLevels(TrialLevel), FirstLevel, ""},
		"a newer peer before the level rises":  {LevelRange{Highest: later.Level, Cluster: first}, FirstLevel, ""},
		"a newer peer afterwards":              {LevelRange{Highest: later.Level, Cluster: later}, FirstLevel, `needs holdfast version "7.0.0"`},
		"a peer that has dropped the level":    {LevelRange{Lowest: TrialLevel, Highest: later.Level, Cluster: first}, FirstLevel, "first upgrade to an earlier version"},
		"a peer of a withdrawn level":          {LevelRange{Highest: 1, Cluster: LevelMark{1, "0.2.0"}}, FirstLevel, "withdrawn"},
		"the real level in place of the trial": {LevelRange{Highest: TrialLevel, Cluster: LevelMark{TrialLevel, "7.0.0"}}, FirstLevel, `"7.0.0"`},
	} {
		if err := test.theirs.Check(test.cluster); (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
	}
}

func TestUnknownLevelNamesItsRelease(t *testing.T) {
	t.Parallel()
	_, _, err := ReadLevel([]byte("\x63\x057.0.0 and the rest"))
	if got, is := errors.AsType[*LevelError](err); !is || got.Needed != (LevelMark{99, "7.0.0"}) {
		t.Errorf("got %v, want level 99 of release 7.0.0", err)
	}
}

func TestEncodingOfWithdrawnLevelIsRejected(t *testing.T) {
	t.Parallel()
	for _, encoding := range []string{"\x00\x99", "\x01\x050.2.0\x99"} {
		if _, _, err := ReadLevel([]byte(encoding)); !errors.As(err, new(*LevelError)) || !strings.Contains(err.Error(), "holdfast export") {
			t.Errorf("%q: got %v, want a LevelError that names the way out", encoding, err)
		}
	}
}

// One flipped bit turns the digit 2 into 0. An operator must not search for an old binary then.
func TestDamagedMarkIsNotWithdrawn(t *testing.T) {
	t.Parallel()
	for _, m := range []LevelMark{{}, {0, "0.2.0"}, {FirstLevel, ""}, {FirstLevel, "0.3.0"}} {
		if err := m.Check(); !errors.Is(err, ErrNoLevel) {
			t.Errorf("%+v: got %v, want ErrNoLevel", m, err)
		}
	}
}

func FuzzReadLevel(f *testing.F) {
	f.Add(AppendLevel(nil, FirstLevel))
	f.Add(append(AppendLevel(nil, TrialLevel), 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if level, rest, err := ReadLevel(b); err == nil && !bytes.Equal(append(AppendLevel(nil, level), rest...), b) {
			t.Fatalf("%x was read as level %d and %x", b, level, rest)
		}
	})
}
