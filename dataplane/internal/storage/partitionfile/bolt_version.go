package partitionfile

import (
	"log/slog"
	"runtime/debug"
	"strings"
)

// This package depends on internals of bbolt that any release may change. ../DESIGN.md lists them under "Reliance on
// bbolt's internals". Check each one before changing testedBoltVersion.
const (
	boltModule        = "go.etcd.io/bbolt"
	testedBoltVersion = "v1.5.1"
)

// WarnIfBoltIsUntested logs a warning if a build links a version of bbolt other than the tested one. That can happen
// in an application that embeds a data node, because Go selects the highest version that any module requires.
func WarnIfBoltIsUntested(logger *slog.Logger, build *debug.BuildInfo) {
	for _, module := range build.Deps {
		if module.Path != boltModule {
			continue
		}
		if linked := effectiveVersion(module); linked != testedBoltVersion {
			logger.Warn("this binary links an untested version of bbolt, whose internals Holdfast relies on; "+
				"pin the tested version with a replace directive in go.mod",
				"linked", linked, "tested", testedBoltVersion)
		}
	}
}

// effectiveVersion returns a module's version after any replace directive. For a fork, it includes the fork's path.
func effectiveVersion(module *debug.Module) string {
	switch replacement := module.Replace; {
	case replacement == nil:
		return module.Version
	case replacement.Path == module.Path:
		return replacement.Version
	default:
		return strings.TrimSpace(replacement.Path + " " + replacement.Version)
	}
}
