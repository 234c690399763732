package main

import (
	"bytes"
	"encoding/json"
	"testing"
)

func TestReportsPackagesAsTheyFinish(t *testing.T) {
	t.Parallel()
	var in, out, skipped bytes.Buffer
	for _, e := range []event{
		{"build-output", "", "", "syntax error\n"},
		{"output", "slow", "TestHangs", "=== RUN   TestHangs\n"},
		{"output", "slow", "TestHangs", "waiting\n"},
		{"output", "slow", "TestPasses", "noise\n"},
		{"pass", "slow", "TestPasses", ""},
		{"output", "slow", "TestFails", "wrong\n"},
		{"fail", "slow", "TestFails", ""},
		{"output", "quick", "TestRoot", "    needs root\n"},
		{"output", "quick", "TestRoot", "--- SKIP: TestRoot (0.00s)\n"},
		{"skip", "quick", "TestRoot", ""},
		{"output", "quick", "TestNight", nightlyReason},
		{"skip", "quick", "TestNight", ""},
		{"output", "quick", "", "ok  quick\n"},
		{"pass", "quick", "", ""},
		{"output", "interrupted", "TestRuns", "so far\n"},
		{"fail", "slow", "", ""},
	} {
		if err := json.NewEncoder(&in).Encode(e); err != nil {
			t.Fatal(err)
		}
	}

	if err := report(&in, &out, &skipped); err != nil {
		t.Fatal(err)
	}
	if want := "syntax error\nok  quick\nwaiting\nwrong\nso far\n"; out.String() != want {
		t.Errorf("printed %q, want %q", &out, want)
	}
	if want := "TestRoot (needs root)\n"; skipped.String() != want {
		t.Errorf("skipped %q, want %q", &skipped, want)
	}
}
