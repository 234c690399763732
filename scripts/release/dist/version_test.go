package main

import "testing"

func TestSemanticVersion(t *testing.T) {
	t.Parallel()
	for described, want := range map[string]string{
		"v1.2.3":      "1.2.3",
		"v1.2.3-rc.1": "1.2.3-rc.1",
		"v1.2.3+20260102030405.g0123abcdef01.dirty": "1.2.3+20260102030405.g0123abcdef01.dirty",
		"0123abcdef01": "",
		"v1.2.3+":      "",
		"v1.2":         "",
	} {
		got, err := semanticVersion(described)
		if got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", described, got, err, want)
		}
	}
}
