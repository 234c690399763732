package main

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

var (
	afterTag   = regexp.MustCompile(`^v(\d+\.\d+\.\d+(?:-[a-z]+[.\d]*)?)(?:-(\d+)-(g[0-9a-f]+))?$`)
	withoutTag = regexp.MustCompile(`^[0-9a-f]{7,}$`)
)

// semanticVersion converts the output of git describe. dpkg and rpm sort the result as git sorts the commits:
// a commit after a tag is newer than the tag, and without a tag the commit's time decides.
func semanticVersion(described string, committed time.Time) (string, error) {
	clean, isDirty := strings.CutSuffix(described, "-dirty")
	var version string
	var metadata []string
	switch m := afterTag.FindStringSubmatch(clean); {
	case m != nil && m[2] == "":
		version = m[1]
	case m != nil:
		version = m[1]
		metadata = m[2:]
	case withoutTag.MatchString(clean):
		version = "0.0.0"
		metadata = []string{committed.Format("20060102150405"), "g" + clean}
	default:
		return "", fmt.Errorf("version %q: want a tag such as v1.2.3 or v1.2.3-rc.1, or the output of git describe", described)
	}
	if isDirty {
		metadata = append(metadata, "dirty")
	}
	if len(metadata) > 0 {
		version += "+" + strings.Join(metadata, ".")
	}
	return version, nil
}
