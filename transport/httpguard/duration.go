package httpguard

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// ParseDuration is time.ParseDuration with whole days at the beginning: 30d, 1d12h. Flags and the TTLs of
// the HTTP API share it, so that both accept the same texts.
func ParseDuration(text string) (time.Duration, error) {
	const day = 24 * time.Hour
	days, rest, hasDays := strings.Cut(text, "d")
	if !hasDays {
		days = "0"
		rest = text
	} else if rest == "" {
		rest = "0"
	}
	n, daysErr := strconv.ParseUint(days, 10, 16)
	d, restErr := time.ParseDuration(rest)
	total := time.Duration(n)*day + d
	if daysErr != nil || restErr != nil || (hasDays && (d < 0 || total < 0)) {
		return 0, fmt.Errorf("duration %q: want a number with a unit, such as 500ms, 30s, 5m, 12h or 30d; days must be whole", text)
	}
	return total, nil
}
