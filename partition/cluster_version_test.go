package partition

import (
	"bytes"
	"errors"
	"strings"
	"testing"
)

func init() { EnableTrialClusterVersion() }

func TestClusterVersionRangeIsChecked(t *testing.T) {
	t.Parallel()
	first := FirstClusterVersion.Mark()
	later := ClusterVersionMark{ClusterVersion: TrialClusterVersion + 1, Release: "7.0.0"}

	for name, test := range map[string]struct {
		theirs  ClusterVersionRange
		cluster ClusterVersion
		want    string // a part of the error; "": none
	}{
		"an older peer before the cluster version is raised": {ClusterVersionRange{Highest: LatestClusterVersion, Cluster: first}, LatestClusterVersion, ""},
		"an older peer afterwards": {
			ClusterVersionRange{Highest: LatestClusterVersion, Cluster: first},
			TrialClusterVersion, `needs holdfast release "next"`,
		},
		"a peer that has not heard of it":                   {OwnClusterVersions(FirstClusterVersion), TrialClusterVersion, ""},
		"a peer that has heard of it first":                 {OwnClusterVersions(TrialClusterVersion), FirstClusterVersion, ""},
		"a newer peer before the cluster version is raised": {ClusterVersionRange{Highest: later.ClusterVersion, Cluster: first}, FirstClusterVersion, ""},
		"a newer peer afterwards": {
			ClusterVersionRange{Highest: later.ClusterVersion, Cluster: later},
			FirstClusterVersion, `needs holdfast release "7.0.0"`,
		},
		"a peer that has dropped the cluster version": {
			ClusterVersionRange{Lowest: TrialClusterVersion, Highest: later.ClusterVersion, Cluster: first},
			FirstClusterVersion, "first upgrade to an earlier release",
		},
		"a peer of a withdrawn cluster version": {
			ClusterVersionRange{Highest: 1, Cluster: ClusterVersionMark{1, "0.2.0"}},
			FirstClusterVersion, "withdrawn",
		},
		"the real cluster version in place of the trial": {
			ClusterVersionRange{Highest: TrialClusterVersion, Cluster: ClusterVersionMark{TrialClusterVersion, "7.0.0"}},
			FirstClusterVersion, `"7.0.0"`,
		},
	} {
		if err := test.theirs.Check(test.cluster); (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
	}
}

func TestUnknownClusterVersionNamesItsRelease(t *testing.T) {
	t.Parallel()
	_, _, err := ReadClusterVersion([]byte("\x63\x057.0.0 and the rest"))
	if got, is := errors.AsType[*ClusterVersionError](err); !is || got.Needed != (ClusterVersionMark{99, "7.0.0"}) {
		t.Errorf("got %v, want cluster version 99 of release 7.0.0", err)
	}
}

func TestEncodingOfWithdrawnClusterVersionIsRejected(t *testing.T) {
	t.Parallel()
	for _, encoding := range []string{"\x00\x99", "\x01\x050.2.0\x99"} {
		if _, _, err := ReadClusterVersion([]byte(encoding)); !errors.As(err, new(*ClusterVersionError)) || !strings.Contains(err.Error(), "withdrawn") {
			t.Errorf("%q: got %v, want a ClusterVersionError for a withdrawn format", encoding, err)
		}
	}
}

// No binary has written these marks, so an operator must not search for an old binary.
func TestDamagedMarkIsNotWithdrawn(t *testing.T) {
	t.Parallel()
	for _, m := range []ClusterVersionMark{{}, {0, "0.2.1"}, {FirstClusterVersion, ""}, {FirstClusterVersion, "0.3.0"}} {
		if err := m.Check(); !errors.Is(err, ErrNoClusterVersion) {
			t.Errorf("%+v: got %v, want ErrNoClusterVersion", m, err)
		}
	}
}

func FuzzReadClusterVersion(f *testing.F) {
	f.Add(AppendClusterVersion(nil, FirstClusterVersion))
	f.Add(append(AppendClusterVersion(nil, TrialClusterVersion), 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if clusterVersion, rest, err := ReadClusterVersion(b); err == nil && !bytes.Equal(append(AppendClusterVersion(nil, clusterVersion), rest...), b) {
			t.Fatalf("%x was read as cluster version %d and %x", b, clusterVersion, rest)
		}
	})
}
