package main

import (
	"slices"
	"strings"
	"testing"
)

func TestCompletionOfCommandsAndFlags(t *testing.T) {
	t.Parallel()
	app := allCommands()
	for line, want := range map[string][]string{
		"holdfast sta":              {"status"},
		"holdfast --config x un":    {"undrain"},
		"holdfast moves p":          {"pause", "plan"},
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

	for _, shell := range []string{"bash", "zsh", "fish"} {
		if code, out, _ := execute(t, "", "completion", shell); code != 0 || out == "" {
			t.Errorf("%s: got exit code %d and script %q", shell, code, out)
		}
	}
}

func TestOverviewHasEachCommandAndFitsOnOneScreen(t *testing.T) {
	t.Parallel()
	var got, want []string
	for _, section := range overview {
		for _, row := range section.rows {
			got = append(got, strings.Split(row.commands, ", ")...)
		}
	}
	for _, command := range allCommands().Children {
		if !command.Hidden {
			want = append(want, command.Name)
		}
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("the overview has %v, want %v", got, want)
	}

	_, help, _ := execute(t, "", "--help")
	lines := slices.Collect(strings.Lines(help))
	if len(lines) > 50 || slices.ContainsFunc(lines, func(line string) bool { return len(line) > 80 }) {
		t.Errorf("got %d lines, want at most 50 of at most 80 columns:\n%s", len(lines), help)
	}
}

func TestHelpOfGroupHasItsCommandsAndNoExitCodes(t *testing.T) {
	t.Parallel()
	for _, group := range allCommands().Children {
		_, help, _ := execute(t, "", group.Name, "--help")
		if strings.Contains(help, "Exit codes:") {
			t.Errorf("the help of %s has the exit codes", group.Name)
		}
		for _, command := range group.Children {
			if !strings.Contains(help, group.Name+" "+command.Name) {
				t.Errorf("the help of %s lacks %s:\n%s", group.Name, command.Name, help)
			}
		}
	}
}
