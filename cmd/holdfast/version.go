package main

import (
	_ "embed"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/holdfast-io/holdfast/partition"
)

// latestRelease is the release that these sources are, or follow. It is part of the sources because a clone may lack
// tags. make release updates it.
//
//go:embed release.txt
var latestRelease string

// version is set by the linker in builds that are made with make. Use buildVersion to read it.
var version string

// buildVersion returns the version of this binary.
func buildVersion() string {
	info, _ := debug.ReadBuildInfo()
	return chooseVersion(version, "v"+strings.TrimSpace(latestRelease), info)
}

// pseudoVersion matches the time and the hash of the commit, in the version that Go records for one without a tag.
var pseudoVersion = regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})$`)

// chooseVersion prefers the linker's version. Otherwise it appends the commit that the Go toolchain has recorded to the
// release, in the format of scripts/release/version.sh, or "devel" if the commit is unknown. info may be nil.
func chooseVersion(linked, release string, info *debug.BuildInfo) string {
	if linked != "" {
		return linked
	}
	var recorded string
	if info != nil {
		recorded = info.Main.Version
	}
	if recorded == release {
		return release
	}

	clean, isDirty := strings.CutSuffix(recorded, "+dirty")
	commit := pseudoVersion.FindStringSubmatch(clean)
	if commit == nil {
		return release + "+devel"
	}
	described := release + "+" + commit[1] + ".g" + commit[2]
	if isDirty {
		described += ".dirty"
	}
	return described
}

type versionCommand struct {
	outputFlags
}

// Run prints the version.
func (c *versionCommand) Run(t *terminal) error {
	details := map[string]any{
		"version":                 buildVersion(),
		"highest_cluster_version": partition.HighestClusterVersion(),
		"go":                      runtime.Version(),
		"os":                      runtime.GOOS,
		"arch":                    runtime.GOARCH,
	}
	return c.printResult(t, details, versionText())
}

func versionText() string {
	return fmt.Sprintf("holdfast %s, built with %s for %s/%s, knows cluster versions up to %d",
		buildVersion(), runtime.Version(), runtime.GOOS, runtime.GOARCH, partition.HighestClusterVersion())
}
