package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestOldNameGetsNewOne(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"plan":                                    "holdfast moves plan",
		"pause --server a:1":                      "holdfast moves pause",
		"--config f resume":                       "holdfast moves resume",
		"--config=f throttle 0":                   "holdfast moves throttle",
		"throttle --help":                         "holdfast moves throttle",
		"help salvage":                            "holdfast recover salvage",
		"recover":                                 "holdfast recover partition",
		"recover --partition 5":                   "holdfast recover partition",
		"unsafe-recover --all-lost --yes":         "holdfast recover partition --allow-data-loss",
		"recover-map --dry-run":                   "holdfast recover map",
		"accept-start n1":                         "holdfast recover node",
		"debug --cpu-seconds 5":                   "--cpu-profile",
		"list users/":                             "holdfast list --prefix",
		"restore dir a":                           "holdfast backup restore",
		"bootstrap --data-dir d":                  "holdfast coordinators bootstrap",
		"new-lineage":                             "holdfast recover lineage",
		"fork --cluster-id staging dir":           "holdfast backup restore",
		"coordinators mark-restored --data-dir d": "holdfast recover map",
	} {
		if code, _, errOut := execute(t, "", strings.Fields(line)...); code != exitUsage || !strings.Contains(errOut, want) {
			t.Errorf("%s: got exit code %d, %s; want %d and %q", line, code, errOut, exitUsage, want)
		}
	}
}

func TestNewNamesExist(t *testing.T) {
	t.Parallel()
	command := regexp.MustCompile(`holdfast (\w+ \w+)`)
	for _, fate := range oldCommands {
		name := command.FindStringSubmatch(fate)
		if _, out, _ := execute(t, "", append(strings.Fields(name[1]), "--help")...); !strings.HasPrefix(out, "Usage: "+name[0]) {
			t.Errorf("got %s, want the help of %s", out, name[0])
		}
	}
}
