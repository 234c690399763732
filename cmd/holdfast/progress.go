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

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// barWidth is the width of a progress bar, in columns.
const barWidth = 40

// moveDisplay shows moves as progress bars on a terminal. Elsewhere, it prints one line when a move starts and another
// when it ends.
type moveDisplay struct {
	w      io.Writer
	bars   *mpb.Progress // nil if w is not a terminal
	active map[partition.ID]*displayedMove
}

type displayedMove struct {
	move mapjson.Move
	rate status.RateEstimator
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
	return mpb.New(mpb.WithOutput(w), mpb.WithWidth(barWidth), mpb.WithAutoRefresh())
}

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// update shows the current moves, and ends those that are gone.
func (s *moveDisplay) update(moves *mapjson.Moves) {
	current := map[partition.ID]bool{}
	for _, move := range moves.Moves {
		current[move.Partition] = true
		known := s.active[move.Partition]
		if known != nil && known.move.StartVersion != move.StartVersion { // the partition has begun another move
			s.finished(known)
			known = nil
		}

		if known == nil {
			known = &displayedMove{move: move}
			known.text.Store(&move.Step) // the bar may be drawn before its first update
			s.active[move.Partition] = known
			s.started(known)
		}
		known.update(move)
	}

	for id, known := range s.active {
		if !current[id] {
			s.finished(known)
			delete(s.active, id)
		}
	}
}

func (m *displayedMove) update(move mapjson.Move) {
	m.move = move
	text := move.Step
	if done := progressText(move); done != "-" {
		text += " " + done + rateText(m.rate.Update(time.Now(), move.Progress))
	}
	m.text.Store(&text)

	if m.bar != nil {
		done, total := status.Done(move.Progress)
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
		m.bar.SetTotal(-1, true) // this completes the bar at its current position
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

// rateText describes the rate of a copy and the time left, as far as they are known.
func rateText(rate float64, left time.Duration) (text string) {
	if rate > 0 {
		text = fmt.Sprintf(", %v/s", byteSize(rate))
	}
	if left > 0 {
		text += fmt.Sprintf(", %v left", left)
	}
	return text
}
