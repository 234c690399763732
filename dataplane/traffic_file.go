package dataplane

import (
	"bytes"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
)

// trafficFile stores the node's part of the console's charts. Nothing else depends on the file, so it is never synced,
// and no error in it stops the node.
const trafficFile = "traffic.json.gz"

// loadHour returns the last hour of traffic that the previous process has saved, or an empty one.
func loadHour(path string, log *slog.Logger) (h activity.SavedHour) {
	f, err := os.Open(path)
	if err == nil {
		defer f.Close()
		h, err = activity.DecodeHour(f)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Info("saved traffic not readable; the charts lack this node's last hour", slog.Any("err", err))
	}
	return h
}

// saveHourLoop saves the last hour once per chart step and when the node closes, if the hour has changed.
func saveHourLoop(s *scope, path string, recorder *activity.Recorder) {
	ticker := time.NewTicker(status.TrafficStep)
	defer ticker.Stop()

	var saved []status.Step
	for isClosing := false; !isClosing; {
		select {
		case <-s.stop:
			isClosing = true
		case <-ticker.C:
		}

		h := recorder.SavedHour()
		if slices.Equal(h.Steps, saved) {
			continue
		}
		if err := saveHour(path, &h); err != nil {
			// Storage already reports a full or failed disk.
			s.log.Debug("traffic not saved; retrying", slog.Any("err", err))
			continue
		}
		saved = h.Steps
	}
}

func saveHour(path string, h *activity.SavedHour) error {
	var content bytes.Buffer
	if err := h.Encode(&content); err != nil {
		return err
	}
	if err := os.WriteFile(path+".tmp", content.Bytes(), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".tmp", path)
}
