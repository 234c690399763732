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

// These name the boolean arguments of mpb's Bar.SetTotal and Bar.Abort.
const (
	keepBarRunning = false
	completeBar    = true
	eraseBar       = true
)

// moveDisplay shows moves as progress bars on a terminal. Elsewhere, it prints one line when a move starts and another
// when it ends.
type moveDisplay struct {
	w      io.Writer
	bars   *mpb.Progress // nil if w is not a terminal
	active map[partition.ID]*displayedMove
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
func (d *moveDisplay) update(moves *mapjson.Moves) {
	current := map[partition.ID]bool{}
	for _, move := range moves.Moves {
		current[move.Partition] = true
		d.findOrStart(move).update(move)
	}

	for id, known := range d.active {
		if !current[id] {
			d.showEnd(known)
			delete(d.active, id)
		}
	}
}

// findOrStart returns the entry of a move. If the move is new, it replaces any earlier move of the same partition.
func (d *moveDisplay) findOrStart(move mapjson.Move) *displayedMove {
	if known := d.active[move.Partition]; known != nil {
		if known.move.StartVersion == move.StartVersion {
			return known
		}
		d.showEnd(known)
	}

	started := &displayedMove{move: move}
	started.text.Store(&move.Step) // the bar may be drawn before its first update
	d.active[move.Partition] = started
	d.showStart(started)
	return started
}

func (d *moveDisplay) showStart(m *displayedMove) {
	if d.bars == nil {
		fmt.Fprintf(d.w, "started %v (%s)\n", m.move.Move, m.move.Reason)
		return
	}
	m.bar = d.bars.AddBar(0,
		mpb.BarRemoveOnComplete(),
		mpb.PrependDecorators(decor.Name(m.move.String(), decor.WCSyncSpaceR)),
		mpb.AppendDecorators(decor.Any(func(decor.Statistics) string { return *m.text.Load() }, decor.WCSyncSpaceR)),
	)
}

func (d *moveDisplay) showEnd(m *displayedMove) {
	if m.bar != nil {
		m.bar.SetTotal(-1, completeBar) // a negative total stands for the bar's current position
		return
	}
	fmt.Fprintf(d.w, "ended   %v\n", m.move.Move)
}

// close removes all bars. It may be called more than once.
func (d *moveDisplay) close() {
	for id, m := range d.active {
		if m.bar != nil {
			m.bar.Abort(eraseBar)
		}
		delete(d.active, id)
	}

	if d.bars != nil {
		d.bars.Wait()
		d.bars = nil
	}
}

// displayedMove is one move of a moveDisplay.
type displayedMove struct {
	move mapjson.Move
	rate status.RateEstimator
	bar  *mpb.Bar               // nil without a terminal
	text atomic.Pointer[string] // the bar's own goroutine reads the text
}

// update records the move's latest state, and refreshes its text and its bar.
func (m *displayedMove) update(move mapjson.Move) {
	m.move = move
	text := move.Step
	if copied := progressText(move); copied != nothingCopied {
		rate, timeLeft := m.rate.Update(time.Now(), move.Progress)
		text += " " + copied + rateText(rate, timeLeft)
	}
	m.text.Store(&text)

	if m.bar != nil {
		done, total := status.Done(move.Progress)
		m.bar.SetTotal(max(1, total), keepBarRunning)
		m.bar.SetCurrent(done)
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
