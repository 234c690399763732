package main

import (
	"fmt"
	"regexp"
)

var versionFormat = regexp.MustCompile(`^v(\d+\.\d+\.\d+(?:-[a-z]+[.\d]*)?(?:\+[0-9a-z]+(?:\.[0-9a-z]+)*)?)$`)

// semanticVersion converts the output of version.sh to the version of the packages.
func semanticVersion(described string) (string, error) {
	m := versionFormat.FindStringSubmatch(described)
	if m == nil {
		return "", fmt.Errorf("version %q: want one such as v1.2.3 or v1.2.3-rc.1, or the output of version.sh", described)
	}
	return m[1], nil
}
