package main

import (
	"testing"
	"time"
)

func TestSemanticVersion(t *testing.T) {
	t.Parallel()
	for described, want := range map[string]string{
		"v1.2.3":                       "1.2.3",
		"v1.2.3-dirty":                 "1.2.3+dirty",
		"v1.2.3-rc.1":                  "1.2.3-rc.1",
		"v1.2.3-14-g0123abc":           "1.2.3+14.g0123abc",
		"v1.2.3-rc.1-2-g0123abc-dirty": "1.2.3-rc.1+2.g0123abc.dirty",
		"0123abcdef01":                 "0.0.0+20260102030405.g0123abcdef01",
		"unknown":                      "",
		"v1.2":                         "",
	} {
		got, err := semanticVersion(described, time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
		if got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", described, got, err, want)
		}
	}
}
