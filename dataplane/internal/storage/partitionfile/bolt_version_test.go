package partitionfile

import (
	"encoding/json"
	"log/slog"
	"os/exec"
	"runtime/debug"
	"strings"
	"testing"
)

// TestBoltVersion fails when bbolt is upgraded or replaced.
func TestBoltVersion(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-json", boltModule).Output()
	if err != nil {
		t.Fatal(err)
	}
	var module debug.Module
	if err := json.Unmarshal(out, &module); err != nil {
		t.Fatal(err)
	}

	if got := effectiveVersion(&module); got != testedBoltVersion {
		t.Errorf("go.mod selects bbolt %s, but this package was written for %s. Check the assumptions under "+
			`"Reliance on bbolt's internals" in ../DESIGN.md, and then update testedBoltVersion.`,
			got, testedBoltVersion)
	}
}

func TestWarningAboutUntestedBolt(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		version string
		replace *debug.Module
		want    string // a part of the warning; empty if there must be none
	}{
		"tested":    {testedBoltVersion, nil, ""},
		"newer":     {"v1.99.0", nil, "linked=v1.99.0"},
		"pinned":    {"v1.99.0", &debug.Module{Path: boltModule, Version: testedBoltVersion}, ""},
		"older":     {testedBoltVersion, &debug.Module{Path: boltModule, Version: "v1.4.0"}, "linked=v1.4.0"},
		"fork":      {testedBoltVersion, &debug.Module{Path: "example.com/fork", Version: testedBoltVersion}, "fork"},
		"directory": {testedBoltVersion, &debug.Module{Path: "../bbolt"}, "linked=../bbolt"},
	} {
		var log strings.Builder
		WarnIfBoltIsUntested(slog.New(slog.NewTextHandler(&log, nil)), &debug.BuildInfo{Deps: []*debug.Module{
			{Path: "example.com/other", Version: "v0.1.0"},
			{Path: boltModule, Version: test.version, Replace: test.replace},
		}})

		if got := log.String(); (got == "") != (test.want == "") || !strings.Contains(got, test.want) {
			t.Errorf("%s: logged %q, want %q", name, got, test.want)
		}
	}
}
