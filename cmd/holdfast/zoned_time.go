package main

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"
)

// zonedTime is a time that a user gives to a command, in a flag or in a file. It has many spellings, but each must
// identify one instant anywhere in the world. That rules out a time without a zone, a date such as 01/02/2030, and an
// abbreviation such as CST, which several zones share.
type zonedTime time.Time

const wantZonedTime = "a valid time with its zone as Z, UTC or an offset, " +
	"such as 2026-03-01T14:03:00Z or 2026-03-01 15:03:00+01:00"

// timeLayouts are the accepted layouts, the most common first. In each, time.Parse also accepts a fraction of a second.
var timeLayouts = withZones(
	"2006-01-02T15:04:05{zone}",         // RFC 3339
	"2006-01-02 15:04:05{zone}",         // Python, PostgreSQL, Ruby, Go
	"2006-01-02T15:04{zone}",            // Java, date -Iminutes
	"2006-01-02 15:04{zone}",            // typed
	"20060102T150405{zone}",             // the basic format of ISO 8601
	"Mon, 2 Jan 2006 15:04:05{zone}",    // HTTP, date -R
	"Mon Jan 2 15:04:05{zone} 2006",     // date
	"Mon Jan 2 3:04:05 PM{zone} 2006",   // date in the locale en_US
	"Mon 2 Jan 2006 3:04:05 PM{zone}",   // the same on other systems
	"Mon Jan 2 15:04:05 GMT-07:00 2006", // Java's Date
	"Mon Jan 2 2006 15:04:05 GMT-0700",  // JavaScript
	"Mon 2 Jan 15:04:05{zone} 2006",     // date in the locale en_GB
	"Mon Jan 2 15:04:05 2006{zone}",     // git log
)

// withZones returns each layout with each spelling of a zone.
func withZones(layouts ...string) (all []string) {
	for _, layout := range layouts {
		for _, zone := range []string{"Z07:00", "Z0700", "Z07", "UTC", "GMT"} {
			all = append(all, strings.Replace(layout, "{zone}", zone, 1), strings.Replace(layout, "{zone}", " "+zone, 1))
		}
	}
	return slices.Compact(all) // a layout without {zone} is needed only once
}

// redundantSuffix matches what programs print after an offset: Go's "CET" or "-03" and its monotonic clock, JavaScript's
// "(CENTRAL EUROPEAN TIME)", and Java's "[EUROPE/PARIS]". Its groups are the offset of each.
var redundantSuffix = regexp.MustCompile(
	`( [+-]\d{4}) (?:[A-Z]{3,5}|[+-]\d{2,4})(?: M=[+-][\d.]+)?$|(GMT[+-]\d{4}) \(.+\)$|(Z|[+-]\d\d:\d\d)\[[\w/+-]+\]$`)

// UnmarshalText implements encoding.TextUnmarshaler.
func (z *zonedTime) UnmarshalText(text []byte) error {
	normalized := strings.ToUpper(strings.Join(strings.Fields(string(text)), " "))
	normalized = redundantSuffix.ReplaceAllString(normalized, "$1$2$3")
	for _, layout := range timeLayouts {
		if t, err := time.Parse(layout, normalized); err == nil {
			*z = zonedTime(t)
			return nil
		}
	}
	return errors.New("want " + wantZonedTime)
}

// MarshalText implements encoding.TextMarshaler. It returns RFC 3339 in UTC.
func (z zonedTime) MarshalText() ([]byte, error) { return time.Time(z).UTC().MarshalText() }
