package main

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/holdfast-io/holdfast/partition"
)

// version is set by the linker in builds that are made with make. Use buildVersion to read it.
var version string

// buildVersion returns the version of this binary.
func buildVersion() string {
	info, _ := debug.ReadBuildInfo()
	return chooseVersion(version, info)
}

// chooseVersion prefers the linker's version to the one that the Go toolchain records, which is a tag or a
// pseudo-version with the commit. A build without version control information is called "devel". info may be nil.
func chooseVersion(linked string, info *debug.BuildInfo) string {
	switch {
	case linked != "":
		return linked
	case info != nil && strings.HasPrefix(info.Main.Version, "v"):
		return info.Main.Version
	default:
		return "devel"
	}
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
