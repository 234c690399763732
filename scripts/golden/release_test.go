package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// releaseRepository creates a repository without tags, in which 0.9.0 and 0.10.0 are released. It has the real scripts
// for releases and stages, but its stages only print their names, and the one that $BROKEN names fails.
const releaseRepository = `
	mkdir -p scripts/{check,release} bin cmd/holdfast dataplane "$ARCHIVES"
	cp "$SCRIPTS"/release/{release,releases,version}.sh scripts/release
	cp "$SCRIPTS"/check/{logged,stages}.sh scripts/check
	cat >scripts/check/check.sh <<-'END'
		#!/usr/bin/env bash
		set -euo pipefail
		work=$(mktemp -d)
		source scripts/check/logged.sh
		source scripts/check/stages.sh
		run() { echo "<$1>"; [[ $1 != "${BROKEN:-}" ]]; }
		prerelease() { stage install run install; stage chart run chart; }
		nightly() { stage unit run unit; stage chaos run chaos; }
		if [[ $1 == list ]]; then list_stages "$2"; else run_check "$1" | sed '/^== the end/,$d'; fi
	END
	cat >bin/go <<-'END'
		#!/bin/sh
		if [ "$1" = env ]; then echo "${GO:-go1.27.3}"; else [ "$BROKEN" != golden ] && touch "$ARCHIVES/$4.zip"; fi
	END
	chmod +x bin/go scripts/*/*.sh
	echo /bin/ >.gitignore
	echo 0.10.0 >cmd/holdfast/release.txt
	printf '## [Unreleased]\n- A change.\n' >CHANGELOG.md
	printf 'vulncheck build dist:\n\t@true\n' >Makefile
	echo 'FROM golang:1.27.3 AS build' >Dockerfile
	git init -q && git config user.name test && git config user.email test@example.com
	change "$ARCHIVES/0.9.0.zip" "release: 0.9.0"
	change "$ARCHIVES/0.10.0.zip" "release: 0.10.0"`

// newReleaseRepository returns a function that runs a script in a new releaseRepository.
func newReleaseRepository(t *testing.T) func(script string) (string, error) {
	t.Helper()
	const functions = `
		change() { echo change >>"$1" && git add . && git commit -qm "${2:-a change}"; }
		release() { scripts/release/release.sh "${1:-0.11.0}"; }
	`
	scripts, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	env := []string{"PATH=" + dir + "/bin:" + os.Getenv("PATH"), "TMPDIR=" + t.TempDir(), "ARCHIVES=" + archives, "SCRIPTS=" + scripts}

	run := func(script string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", functions+script)
		cmd.Dir = dir
		cmd.Env = env
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := run(releaseRepository); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return run
}

func TestReleaseRejectsBadInput(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]string{
		"release 0.9.1":                        "v0.10.0 is released: want a higher version",
		"release 0.10.0":                       "v0.10.0 is released: want a higher version",
		"git commit --amend -qm lost; release": "v0.10.0 is released, but this branch lacks the commit",
		"GO=go1.27.4 release":                  "the Dockerfile names another Go",
		"touch dataplane/new.go; release":      "not committed",
		"UNAFFECTED=chaos release":             "want some of: install chart",
	} {
		run := newReleaseRepository(t)
		if out, err := run(script); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: got %v and %q, want an error and %q", script, err, out, want)
		}
		if out, err := run("git diff --exit-code HEAD"); err != nil {
			t.Errorf("%s has changed files: %s", script, out)
		}
	}
}

func TestReleaseContinuesWhereItStopped(t *testing.T) {
	t.Parallel()
	run := newReleaseRepository(t)
	stageName := regexp.MustCompile(`<\w+>`)
	for _, step := range []struct{ why, script, wantStages string }{
		{"a failure does not end the stages", "! BROKEN=install release", "<install><chart>"},
		{"a stage that has never passed must run", "! BROKEN=install UNAFFECTED=install release", "<install>"},
		{"nightly follows the other stages", "! BROKEN=chaos release", "<install><unit><chaos>"},
		{"nightly passes only in one piece", "! BROKEN=golden STAGES=chaos CHECKS=test release", "<unit><chaos>"},
		{"tests and documents are not the product", "change dataplane/a_test.go; change dataplane/DESIGN.md; ! BROKEN=golden release", ""},
		{"a fix voids all results", "change dataplane/a.go; ! BROKEN=golden release", "<install><chart><unit><chaos>"},
		{"unaffected stages keep their results", "change dataplane/a.go; UNAFFECTED=chart release", "<install><unit><chaos>"},
	} {
		out, err := run(step.script)
		if got := strings.Join(stageName.FindAllString(out, -1), ""); err != nil || got != step.wantStages {
			t.Fatalf("%s: got %v and the stages %q, want %q:\n%s", step.why, err, got, step.wantStages, out)
		}
	}

	message, err := run(`git log -1 --format=%b v0.11.0 |
		sed "s/$(git rev-parse --short=12 HEAD~1)/last/; s/$(git rev-parse --short=12 HEAD~2)/earlier/; s/ [0-9]*s$//"`)
	const stages = "\n\nprerelease chart earlier\nprerelease install last\nnightly unit last\nnightly chaos last\n"
	if err != nil || !strings.Contains(message, stages) {
		t.Errorf("got %v and the commit message\n%s\nwant it to list%s", err, message, stages)
	}

	files, err := run("git diff --name-only HEAD~1 v0.11.0")
	if want := "CHANGELOG.md\ncmd/holdfast/release.txt\n" + archives + "/0.11.0.zip\n"; err != nil || files != want {
		t.Errorf("got %v and a release that changes %q, want %q", err, files, want)
	}
}

// A release runs every stage of make prerelease, but only one rotation of make nightly.
func TestReleaseRunsProcessTestsWithTLS(t *testing.T) {
	t.Parallel()
	stages, err := exec.CommandContext(t.Context(), "../check/check.sh", "list", "prerelease").Output()
	if err != nil || !strings.Contains(string(stages), "process-certificates\n") {
		t.Errorf("got %v and the stages\n%s\nwant process-certificates", err, stages)
	}
}

func TestVersionNeedsNoTag(t *testing.T) {
	t.Parallel()
	run := newReleaseRepository(t)
	const commit = `\+20270102030405\.g[0-9a-f]{12}`
	for _, step := range []struct{ script, want string }{
		{"true", `v0\.10\.0`},
		{"GIT_COMMITTER_DATE=2027-01-02T05:04:05+02:00 change dataplane/a.go", `v0\.10\.0` + commit},
		{"echo change >>dataplane/a.go", `v0\.10\.0` + commit + `\.dirty`},
		{"git commit -qam change; release &>/dev/null; git tag -d v0.11.0 >/dev/null", `v0\.11\.0`},
		{"echo change >>dataplane/a.go", `v0\.11\.0\+.*\.dirty`},
		{"rm -rf .git", `v0\.11\.0\+devel`},
	} {
		got, err := run(step.script + "; scripts/release/version.sh")
		if err != nil || !regexp.MustCompile("^"+step.want+"\n$").MatchString(got) {
			t.Fatalf("after %s: got %v and %q, want %s", step.script, err, got, step.want)
		}
	}
}
