package httpaccess

import (
	"io"
	"log/slog"
	"time"

	"golang.org/x/time/rate"
)

// auditFile wraps the file of the audit log and reports write errors, which slog would ignore. slog calls Write
// with one line at a time, and never concurrently.
type auditFile struct {
	io.WriteCloser
	log      *slog.Logger
	onError  func() // onError counts a lost line, and may be nil
	logLimit rate.Sometimes
	isTorn   bool // the file ends in the middle of a line
}

func newAuditFile(f io.WriteCloser, server *Server) *auditFile {
	return &auditFile{
		WriteCloser: f,
		log:         server.Logger,
		onError:     server.OnAuditError,
		logLimit:    rate.Sometimes{Interval: time.Minute},
	}
}

// Write implements io.Writer.
func (f *auditFile) Write(line []byte) (int, error) {
	// Terminate a partly written line, so that it does not corrupt this one.
	text := line
	if f.isTorn {
		text = append([]byte{'\n'}, line...)
	}

	n, err := f.WriteCloser.Write(text)
	if n > 0 {
		f.isTorn = text[n-1] != '\n'
	}
	if err != nil {
		f.reportLostLine(err)
		return 0, err
	}
	return len(line), nil
}

func (f *auditFile) reportLostLine(err error) {
	f.logLimit.Do(func() {
		f.log.Error("writing the audit log failed; lines are lost until it works again", "err", err)
	})
	if f.onError != nil {
		f.onError()
	}
}
