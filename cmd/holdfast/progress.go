package main

import (
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"
	"golang.org/x/term"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// moveDisplay shows moves: as progress bars on a terminal, otherwise with one line when a move starts
// and one when it ends.
type moveDisplay struct {
	w      io.Writer
	bars   *mpb.Progress // nil if w is not a terminal
	active map[partition.ID]*displayedMove
}

type displayedMove struct {
	move mapjson.Move
	rate rateEstimator
	bar  *mpb.Bar
	text atomic.Pointer[string] // the bar's own goroutine reads the text
}

func newMoveDisplay(w io.Writer) *moveDisplay {
	return &moveDisplay{w: w, bars: newBars(w), active: map[partition.ID]*displayedMove{}}
}

// newBars returns progress bars, or nil if w is not a terminal.
func newBars(w io.Writer) *mpb.Progress {
	if !isTerminal(w) {
		return nil
	}
	return mpb.New(mpb.WithOutput(w), mpb.WithWidth(40), mpb.WithAutoRefresh())
}

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// update shows the current moves, and ends those that are gone.
func (s *moveDisplay) update(moves mapjson.Moves) {
	current := map[partition.ID]bool{}
	for _, v := range moves.Moves {
		current[v.Partition] = true
		known := s.active[v.Partition]
		if known != nil && known.move.StartVersion != v.StartVersion {
			s.finished(known)
			known = nil
		}
		if known == nil {
			known = &displayedMove{move: v}
			known.text.Store(&v.Step) // the bar may be drawn before update
			s.active[v.Partition] = known
			s.started(known)
		}
		known.update(v)
	}
	for id, known := range s.active {
		if !current[id] {
			s.finished(known)
			delete(s.active, id)
		}
	}
}

func (m *displayedMove) update(v mapjson.Move) {
	m.move = v
	text := v.Step
	if done := progressText(v); done != "-" {
		text += " " + done + m.rate.update(time.Now(), v.Progress)
	}
	m.text.Store(&text)
	if m.bar != nil {
		done, total := m.rate.progress(v.Progress)
		m.bar.SetTotal(max(1, total), false)
		m.bar.SetCurrent(done)
	}
}

func (s *moveDisplay) started(m *displayedMove) {
	if s.bars == nil {
		fmt.Fprintf(s.w, "started %v (%s)\n", m.move.Move, m.move.Reason)
		return
	}
	m.bar = s.bars.AddBar(0,
		mpb.BarRemoveOnComplete(),
		mpb.PrependDecorators(decor.Name(m.move.String(), decor.WCSyncSpaceR)),
		mpb.AppendDecorators(decor.Any(func(decor.Statistics) string { return *m.text.Load() }, decor.WCSyncSpaceR)),
	)
}

func (s *moveDisplay) finished(m *displayedMove) {
	if m.bar != nil {
		m.bar.SetTotal(-1, true)
		return
	}
	fmt.Fprintf(s.w, "ended   %v\n", m.move.Move)
}

// close removes all bars.
func (s *moveDisplay) close() {
	for id, m := range s.active {
		if m.bar != nil {
			m.bar.Abort(true)
		}
		delete(s.active, id)
	}
	if s.bars != nil {
		s.bars.Wait()
		s.bars = nil
	}
}

// rateEstimator estimates the speed of a copy and the time left. It works with the bytes of the
// snapshot while there is one, then with log entries.
type rateEstimator struct {
	inBytes bool // the samples are bytes, not entries
	first   sample
}

type sample struct {
	at   time.Time
	done int64
	left int64
}

// progress returns how much is done, and the total, in bytes or in entries.
func (p *rateEstimator) progress(now mapjson.Progress) (done, total int64) {
	if now.TotalBytes > 0 {
		return now.CopiedBytes, now.TotalBytes
	}
	return int64(now.DurableSequence), int64(now.CommittedSequence)
}

// update adds a sample and describes the rate and the time left, as far as they are known. The time
// left takes into account that clients write more in the meantime.
func (p *rateEstimator) update(t time.Time, now mapjson.Progress) string {
	done, total := p.progress(now)
	seen := sample{at: t, done: done, left: total - done}
	if inBytes := now.TotalBytes > 0; p.first.at.IsZero() || inBytes != p.inBytes {
		p.inBytes, p.first = inBytes, seen
	}
	elapsed := seen.at.Sub(p.first.at).Seconds()
	if elapsed <= 0 {
		return ""
	}
	text := ""
	if rate := float64(seen.done-p.first.done) / elapsed; p.inBytes && rate > 0 {
		text = fmt.Sprintf(", %v/s", byteSize(rate))
	}
	if rate := float64(p.first.left-seen.left) / elapsed; rate > 0 && seen.left > 0 {
		left := time.Duration(float64(seen.left) / rate * float64(time.Second))
		text += fmt.Sprintf(", %v left", max(left, time.Second).Round(time.Second))
	}
	return text
}
