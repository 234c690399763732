package activity

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
)

const (
	// maxSavedBytes limits the JSON of a saved hour.
	maxSavedBytes = 512 << 10
	// maxRunTime limits SavedHour.Elapsed, so that the times computed from it cannot overflow.
	maxRunTime = 100 * 365 * 24 * time.Hour
)

// SavedHour carries a node's history of the last hour across a restart. The zero value is an empty history.
type SavedHour struct {
	Run     string        `json:"run"`     // identifies the numbering of the steps
	At      time.Time     `json:"at"`      // only the wall clock tells how long the node was down
	Elapsed time.Duration `json:"elapsed"` // the time from the start of step 0 to At
	Steps   []status.Step `json:"steps"`   // the last step may be unfinished
}

// Encode writes the hour as gzipped JSON, and relies on gzip for a checksum.
func (h *SavedHour) Encode(w io.Writer) error {
	compressed := gzip.NewWriter(w)
	return errors.Join(json.NewEncoder(compressed).Encode(h), compressed.Close())
}

// DecodeHour reads what Encode has written. After an error, the hour is empty.
func DecodeHour(r io.Reader) (h SavedHour, err error) {
	compressed, err := gzip.NewReader(r)
	if err != nil {
		return h, fmt.Errorf("decompress: %w", err)
	}

	text, err := io.ReadAll(io.LimitReader(compressed, maxSavedBytes))
	if err != nil {
		return SavedHour{}, fmt.Errorf("decode: %w", err)
	}
	if err := json.Unmarshal(text, &h); err != nil {
		return SavedHour{}, fmt.Errorf("decode: %w", err)
	}
	return h, nil
}

// SavedHour returns the last hour, with the step in progress.
func (r *Recorder) SavedHour() SavedHour {
	r.mu.Lock()
	defer r.mu.Unlock()

	now := r.advance()
	steps := slices.Concat(r.earlier, r.hour)
	if step := r.stepUntil(r.config.Totals()); step.Counts != (status.Counts{}) {
		steps = append(steps, step)
	}
	return SavedHour{Run: r.run, At: time.Now(), Elapsed: now - r.origin, Steps: steps}
}

// resume adopts the run ID and the step numbers of a saved hour, so that a server that has already fetched some of
// the steps does not count them twice. It ignores an hour that has expired or lies in the future.
func (r *Recorder) resume(h SavedHour) {
	pause := r.startedWall.Sub(h.At)
	isRecent := pause >= 0 && pause <= status.TrafficSteps*status.TrafficStep
	isPlausible := h.Elapsed >= 0 && h.Elapsed <= maxRunTime
	if !isRecent || !isPlausible {
		return
	}

	r.run = h.Run
	r.origin = r.startedMono - pause - h.Elapsed
	r.current = int64((r.startedMono - r.origin) / status.TrafficStep)
	r.earlier = h.Steps
}
