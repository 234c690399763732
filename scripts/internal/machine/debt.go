package machine

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// maxPause is how long a cgroup stops for a large debt. A container with half a core stops for that long after
// its host has stalled for 100 ms.
const maxPause = 200 * time.Millisecond

// debt follows the CPU time that a cgroup has used beyond its share. The kernel stops the cgroup until later
// periods have paid for that time, and does not show the amount.
type debt struct {
	share   float64
	owed    time.Duration
	isLarge bool          // owed has become more than maxPause pays for
	waiting time.Duration // the time since then
}

// update records the CPU time that was used in an interval. It returns the debt to forgive: what is left of a
// large one after maxPause.
func (d *debt) update(interval, used time.Duration) (forgiven time.Duration) {
	d.owed = max(0, d.owed+used-d.shareOf(interval))
	if !d.isLarge {
		d.isLarge = d.owed > d.shareOf(maxPause)
		return 0
	}
	d.waiting += interval
	if d.waiting < maxPause {
		return 0
	}
	forgiven = d.owed
	*d = debt{share: d.share}
	return forgiven
}

func (d *debt) shareOf(interval time.Duration) time.Duration {
	return time.Duration(d.share * float64(interval))
}

// forgiveDebts ends the long pauses of the cgroup, until ctx is done. The kernel forgets a debt when the share is set.
func (c *Cgroup) forgiveDebts(ctx context.Context) error {
	ticks := time.NewTicker(cpuPeriod)
	defer ticks.Stop()
	d := debt{share: c.cpu}
	lastAt := time.Now()
	lastUsed, err := c.usedCPU()
	if err != nil {
		return err
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticks.C:
		}
		now := time.Now()
		used, err := c.usedCPU()
		if err != nil {
			return err
		}
		if forgiven := d.update(now.Sub(lastAt), used-lastUsed); forgiven > 0 {
			c.forgiven.Add(int64(forgiven))
			if err := c.setQuota(false); err != nil {
				return err
			}
		}
		lastAt = now
		lastUsed = used
	}
}

// usedCPU returns the CPU time that the kernel has charged to the cgroup.
func (c *Cgroup) usedCPU() (time.Duration, error) {
	path := filepath.Join(c.dirs["cpuacct"], "cpuacct.usage")
	label := ""
	unit := time.Nanosecond
	if c.files == cgroupV2 {
		path = filepath.Join(c.dirs["cpu"], "cpu.stat")
		label = "usage_usec "
		unit = time.Microsecond
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), label)
	number, _, _ := strings.Cut(rest, "\n")
	used, err := strconv.ParseInt(number, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read the CPU time from %s: %w", path, err)
	}
	return time.Duration(used) * unit, nil
}
