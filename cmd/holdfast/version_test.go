package main

import (
	"runtime/debug"
	"strings"
	"testing"
)

func TestEveryBuildHasAVersion(t *testing.T) {
	t.Parallel()
	const commit = "v0.3.1-0.20270102030405-0123456789ab+dirty"
	recorded := func(version string) *debug.BuildInfo { return &debug.BuildInfo{Main: debug.Module{Version: version}} }
	for name, test := range map[string]struct {
		linked string
		info   *debug.BuildInfo
		want   string
	}{
		"make":                 {"v0.4.0", recorded(commit), "v0.4.0"},
		"go build in a clone":  {"", recorded(commit), commit},
		"go build without git": {"", recorded("(devel)"), "devel"},
		"no build information": {"", nil, "devel"},
	} {
		if got := chooseVersion(test.linked, test.info); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}

	if _, out, _ := execute(t, "", "version"); strings.Contains(out, "unknown") || strings.HasPrefix(out, "holdfast ,") {
		t.Errorf("got %q, want a version", out)
	}
}
