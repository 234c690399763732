package status

import (
	"fmt"
	"slices"
)

// checkMoves reports stuck moves and paused rebalancing.
func (d *diagnosis) checkMoves() {
	d.checkStuckMoves()
	d.checkPausedMoves()
}

func (d *diagnosis) checkStuckMoves() {
	stuck := slices.DeleteFunc(slices.Clone(d.out.Moves), func(v Move) bool { return v.StuckReason == "" })
	if len(stuck) == 0 {
		return
	}

	f := Finding{
		Code:     "stuck-move",
		Severity: Warning,
		Title:    plural(len(stuck), "move is", "moves are") + " stuck.",
		Runbook:  movesRunbook,
		Detail:   each(stuck, func(v Move) string { return fmt.Sprintf("%v: %s.", v.Move.Move, v.StuckReason) }),
		Wait:     "A stuck move is cancelled after 10 minutes, and planned again.",
		Risk:     "No data is at risk. Other moves and repairs may wait for the same nodes.",
	}

	command := "holdfast moves cancel"
	for _, v := range stuck[:min(len(stuck), maxListed)] {
		command += " " + v.Partition.String()
		if n := v.To; n != "" && !slices.Contains(f.Nodes, n) {
			f.Nodes = append(f.Nodes, n)
		}
	}

	if len(f.Nodes) > 0 {
		f.ToDo = fmt.Sprintf("Check the disk and the network of %s.", list(f.Nodes))
	}
	f.ToDo = sentences(f.ToDo, "`holdfast moves` shows the progress and the throttle. "+
		"To cancel now: `"+command+"`.")
	d.add(f)
}

func (d *diagnosis) checkPausedMoves() {
	if d.out.Rebalance.Paused {
		d.add(Finding{
			Code:     "moves-paused",
			Severity: Info,
			Title:    "Moves are paused.",
			ToDo:     "To end the pause: `holdfast moves resume`.",
			Wait:     "Moves in progress finish, and no new one begins.",
			Runbook:  movesRunbook,
		})
	}
}
