package mapjson

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"time"
)

// Seconds is a non-negative duration in whole milliseconds. In JSON it is a number of seconds, as in 12.345.
type Seconds time.Duration

// maxSeconds is the longest duration, in seconds.
const maxSeconds = math.MaxInt64 / int64(time.Second)

// MarshalJSON implements json.Marshaler.
func (s Seconds) MarshalJSON() ([]byte, error) { return s.AppendJSON(nil), nil }

// AppendJSON appends the JSON to dst. It does not use time.Duration.Seconds, which adds whole seconds and the
// fraction, and so turns 1632 ms into 1.6320000000000001.
func (s Seconds) AppendJSON(dst []byte) []byte {
	return strconv.AppendFloat(dst, float64(time.Duration(s).Milliseconds())/1000, 'f', -1, 64)
}

// UnmarshalJSON implements json.Unmarshaler. It rounds to milliseconds.
func (s *Seconds) UnmarshalJSON(b []byte) error {
	var seconds float64
	if err := json.Unmarshal(b, &seconds); err != nil {
		return err
	}
	if seconds < 0 || seconds > float64(maxSeconds) {
		return fmt.Errorf("%s: want 0 to %d seconds", b, maxSeconds)
	}

	*s = Seconds(time.Duration(math.Round(seconds*1000)) * time.Millisecond)
	return nil
}
