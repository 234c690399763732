package httpguard

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// ParseDuration is like time.ParseDuration, but also accepts a leading number of whole days, as in 30d or 1d12h.
// Flags and the TTLs of the HTTP API both use it, so that they accept the same syntax.
func ParseDuration(text string) (time.Duration, error) {
	const day = 24 * time.Hour

	days, rest, hasDays := strings.Cut(text, "d")
	switch {
	case !hasDays:
		days = "0"
		rest = text
	case rest == "":
		rest = "0"
	}

	n, err := strconv.ParseUint(days, 10, 16) // a 16-bit number of days fits into a Duration
	if err != nil {
		return 0, invalidDuration(text)
	}
	d, err := time.ParseDuration(rest)
	if err != nil {
		return 0, invalidDuration(text)
	}

	total := time.Duration(n)*day + d
	if hasDays && (d < 0 || total < 0) { // a negative total means that the sum overflowed
		return 0, invalidDuration(text)
	}
	return total, nil
}

func invalidDuration(text string) error {
	return fmt.Errorf(
		"duration %q: want a number with a unit, such as 500ms, 30s, 5m, 12h or 30d; days must be whole", text)
}
