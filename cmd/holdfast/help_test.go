package main

import (
	"slices"
	"testing"
)

func TestCompletionOfCommandsAndFlags(t *testing.T) {
	t.Parallel()
	app := allCommands()
	for line, want := range map[string][]string{
		"holdfast sta":              {"status"},
		"holdfast --config x un":    {"undrain", "unsafe-recover"},
		"holdfast node --advertise": {"--advertise-http-addr", "--advertise-peer-addr", "--advertise-redis-cluster-addr"},
		"holdfast node --ver":       {"--version"},
		"holdfast get key":          nil,
		"holdfast comp":             {"compact", "completion"},
	} {
		got := completions(app, line)
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %v, want %v", line, got, want)
		}
	}
	if all := completions(app, "holdfast "); !slices.Contains(all, "put") {
		t.Errorf("got %v, want all commands", all)
	}
	for shell := range completionScripts {
		if code, out, _ := execute(t, "", "completion", shell); code != 0 || out == "" {
			t.Errorf("%s: got exit code %d and script %q", shell, code, out)
		}
	}
}
