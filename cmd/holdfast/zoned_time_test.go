package main

import (
	"fmt"
	"testing"
	"time"
)

// timeSpellings all mean 11:00 UTC on 9 January 2030.
var timeSpellings = []string{
	"2030-01-09T11:00:00Z",
	"2030-01-09t11:00:00z",
	"2030-01-09T12:00:00+01:00",
	"2030-01-09T12:00:00+0100",
	"2030-01-09T12:00:00,000000000+01:00",
	"2030-01-09T12:00+01:00[Europe/Paris]",
	"2030-01-09T11:00Z[UTC]",
	"2030-01-09 12:00:00+01:00",
	"2030-01-09 16:30:00.000000+05:30",
	"2030-01-09 12:00:00+01",
	"2030-01-09 03:00:00-08",
	"2030-01-09 12:00:00 +0100",
	"2030-01-09 12:00:00 +0100 CET",
	"2030-01-09 12:00:00 +0100 CET m=+0.000012",
	"2030-01-09 08:00:00 -0300 -03",
	"Wed 09 Jan 2030 11:00:00 AM UTC",
	"Wed Jan 09 12:00:00 GMT+01:00 2030",
	"Wed Jan 09 2030 12:00:00 GMT+0100 (Central European Standard Time)",
	"2030-01-09 11:00:00 +0000 UTC",
	"2030-01-09 11:00:00 UTC",
	" 2030-01-09  11:00 utc ",
	"20300109T110000Z",
	"Wed, 09 Jan 2030 11:00:00 GMT",
	"Wed, 09 Jan 2030 12:00:00 +0100",
	"Wed Jan  9 11:00:00 UTC 2030",
	"Wed Jan  9 08:00:00 -03 2030",
	"Wed Jan  9 03:00:00 PM +04 2030",
	"Wed  9 Jan 11:00:00 GMT 2030",
	"Wed Jan 9 12:00:00 2030 +0100",
}

// readTimes returns what --at and expires_at make of a text, or zero if they reject it.
func readTimes(text string) map[string]time.Time {
	times := map[string]time.Time{"--at": {}, "expires_at": {}}
	if at := new(pointInTime); at.UnmarshalText([]byte(text)) == nil {
		times["--at"] = at.time
	}
	if line, _, err := parseExportLine(fmt.Sprintf(`{"key":"k","value":"","expires_at":%q}`, text)); err == nil {
		times["expires_at"] = time.Time(*line.ExpiresAt)
	}
	return times
}

func TestUnambiguousTimesAreAccepted(t *testing.T) {
	t.Parallel()
	want := time.Date(2030, 1, 9, 11, 0, 0, 0, time.UTC)
	for _, text := range timeSpellings {
		for place, got := range readTimes(text) {
			if !got.Equal(want) {
				t.Errorf("%s %q: got %v, want %v", place, text, got, want)
			}
		}
	}
}

func TestAmbiguousTimesAreRejected(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"",
		"2030-01-09",
		"2030-01-09T12:00:00",
		"2030-01-09 12:00:00.123",
		"2030-01-09 12:00:00 CST",
		"Wed Jan  9 12:00:00 IST 2030",
		"Wed Jan  9 12:00:00 2030",
		"2030-01-09 12:00:00 UTC+1", // POSIX reverses this sign
		"2030-01-09T02:30[Europe/Paris]",
		"01/09/2030 12:00:00 +01:00",
		"2030-02-30T12:00:00Z",
		"1894186800", // seconds or milliseconds
	} {
		for place, got := range readTimes(text) {
			if !got.IsZero() {
				t.Errorf("%s %q: got %v, want an error", place, text, got)
			}
		}
	}
}

// A text that is valid RFC 3339 keeps its meaning, and no text depends on the layout that is tried first.
func FuzzZonedTime(f *testing.F) {
	for _, text := range timeSpellings {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var got zonedTime
		err := got.UnmarshalText([]byte(text))
		for _, layout := range timeLayouts {
			want, layoutErr := time.Parse(layout, text)
			if layoutErr == nil && (err != nil || !want.Equal(time.Time(got))) {
				t.Errorf("%q: got %v and the error %v, want %v as with the layout %q", text, time.Time(got), err, want, layout)
			}
		}
	})
}
