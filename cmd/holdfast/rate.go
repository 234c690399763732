package main

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition/mapjson"
)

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
