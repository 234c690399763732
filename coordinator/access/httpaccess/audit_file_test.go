package httpaccess

import (
	"bytes"
	"log/slog"
	"strings"
	"syscall"
	"testing"
)

// smallDisk is a file with room for some bytes.
type smallDisk struct {
	bytes.Buffer
	room int
}

func (d *smallDisk) Write(b []byte) (int, error) {
	n, _ := d.Buffer.Write(b[:min(len(b), d.room)])
	d.room -= n
	if n < len(b) {
		return n, syscall.ENOSPC
	}
	return n, nil
}

func (*smallDisk) Close() error { return nil }

func TestAuditLogOnFullDisk(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer
	disk := &smallDisk{room: 10}
	lost := 0
	audit := slog.New(slog.NewJSONHandler(newAuditFile(disk, &Server{
		Logger:       slog.New(slog.NewTextHandler(&logged, nil)),
		OnAuditError: func() { lost++ },
	}), nil))

	audit.Info("torn")
	audit.Info("lost")
	disk.room = 1000
	audit.Info("whole")

	if lost != 2 {
		t.Errorf("got %d lost lines, want 2", lost)
	}
	if n := strings.Count(logged.String(), "level=ERROR"); n != 1 {
		t.Errorf("got %d errors in the log, want 1: %s", n, &logged)
	}
	if want := "no space left"; !strings.Contains(logged.String(), want) {
		t.Errorf("got the log %q, want %q in it", &logged, want)
	}
	if lines := strings.Split(disk.String(), "\n"); len(lines) != 3 || !strings.HasPrefix(lines[1], `{"time"`) {
		t.Errorf("got %q, want the whole line on a line of its own", lines)
	}
}
