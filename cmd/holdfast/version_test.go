package main

import (
	"os"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"
)

func TestEveryBuildNamesItsRelease(t *testing.T) {
	t.Parallel()
	const want = "v0.4.0+20270102030405.g0123456789ab"
	recorded := func(version string) *debug.BuildInfo { return &debug.BuildInfo{Main: debug.Module{Version: version}} }
	for name, test := range map[string]struct {
		linked string
		info   *debug.BuildInfo
		want   string
	}{
		"make":                 {"v0.4.0", recorded("v0.0.0-20270102030405-0123456789ab"), "v0.4.0"},
		"at the tag":           {"", recorded("v0.4.0"), "v0.4.0"},
		"changed at the tag":   {"", recorded("v0.4.0+dirty"), "v0.4.0+devel"},
		"after the tag":        {"", recorded("v0.4.1-0.20270102030405-0123456789ab"), want},
		"without tags":         {"", recorded("v0.0.0-20270102030405-0123456789ab"), want},
		"with changes":         {"", recorded("v0.0.0-20270102030405-0123456789ab+dirty"), want + ".dirty"},
		"without git":          {"", recorded("(devel)"), "v0.4.0+devel"},
		"no build information": {"", nil, "v0.4.0+devel"},
	} {
		if got := chooseVersion(test.linked, "v0.4.0", test.info); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestVersionIsTheNewestReleaseOfTheChangelog(t *testing.T) {
	t.Parallel()
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	newest := regexp.MustCompile(`(?m)^## \[([\d.]+)\]`).FindSubmatch(changelog)[1]

	if _, out, _ := execute(t, "", "version"); !strings.HasPrefix(out, "holdfast v"+string(newest)) {
		t.Errorf("got %q, want release %s", out, newest)
	}
}
