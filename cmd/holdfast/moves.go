package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// A move transfers a replica, or the primary role, from one node to another.
type movesCommand struct {
	List     movesListCommand     `cmd:"" default:"withargs" help:"List the moves in progress."`
	Cancel   movesCancelCommand   `cmd:"" help:"Cancel moves in progress, and delete their unfinished replicas."`
	Plan     movesPlanCommand     `cmd:"" help:"Show which moves rebalancing would make next."`
	Pause    movesPauseCommand    `cmd:"" help:"Pause rebalancing. Moves in progress still finish."`
	Resume   movesResumeCommand   `cmd:"" help:"Resume rebalancing."`
	Throttle movesThrottleCommand `cmd:"" help:"Limit the traffic and the number of moves."`
}

type movesPlanCommand struct {
	serverFlags
}

// Run shows the planned moves.
func (c *movesPlanCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	plan, err := cluster.Plan(ctx)
	if err != nil {
		return err
	}
	if c.JSON {
		return printJSON(t.out, plan)
	}

	for _, move := range plan.Moves {
		fmt.Fprintf(t.out, "%v (%s)\n", move, move.Reason)
	}
	printObstacles(t, plan)
	_, err = fmt.Fprintln(t.out, planSummary(plan))
	return err
}

// printObstacles explains what the planned moves do not achieve.
func printObstacles(t *terminal, plan *mapjson.Plan) {
	for _, unplaced := range plan.Unplaced {
		size := humanize.IBytes(uint64(unplaced.Bytes))
		fmt.Fprintf(t.out, "%v needs %s and fits on no other node (%s)\n", unplaced.Partition, size, unplaced.Reason)
	}
	for _, obstacle := range plan.Obstacles {
		fmt.Fprintln(t.out, obstacle)
	}
}

// planSummary returns the sentence that follows the list of planned moves.
func planSummary(plan *mapjson.Plan) string {
	var text string
	switch {
	case len(plan.Moves) > 0:
		text = plural(len(plan.Moves), "move", "moves") + " planned"
	case plan.InProgress > 0:
		text = "No further move is planned"
	case len(plan.Obstacles)+len(plan.Unplaced) > 0:
		text = "Nothing can move now, and the cluster is not balanced"
	default:
		text = "Nothing to move: the cluster is balanced"
	}

	if plan.InProgress > 0 {
		text += fmt.Sprintf(", %d in progress", plan.InProgress)
	}
	if plan.Paused {
		text += "; moves are paused: run holdfast moves resume to continue"
	}
	return text + "."
}

type movesListCommand struct {
	serverFlags
	Watch bool `short:"w" env:"-" excludes:"json" help:"Show progress until all moves have finished."`
}

// Run lists the moves.
func (c *movesListCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	if c.Watch {
		return c.watch(ctx, t, cluster)
	}
	moves, err := cluster.Moves(ctx)
	if err != nil {
		return err
	}
	if c.JSON {
		return printJSON(t.out, moves)
	}
	return printMoves(t, moves)
}

// printMoves prints a table of the moves in progress, followed by the limits.
func printMoves(t *terminal, moves *mapjson.Moves) error {
	var rows table
	if len(moves.Moves) > 0 {
		rows.add("PARTITION", "FROM", "TO", "STEP", "PROGRESS", "REASON")
	}
	for _, move := range moves.Moves {
		progress := progressText(move)
		if move.StuckReason != "" {
			progress += ", stuck: " + move.StuckReason
		}
		rows.add(move.Partition, move.From, cmp.Or(move.Primary, move.To), move.Step, progress, move.Reason)
	}
	if err := rows.print(t.out); err != nil {
		return err
	}

	limits := moves.Rebalance
	waiting := ""
	switch {
	case limits.Paused:
		waiting = " New moves are paused: run holdfast moves resume to continue."
	case moves.IsThrottled:
		waiting = " Further moves wait for the throttle."
	}
	_, err := fmt.Fprintf(t.out, "%s in progress.%s Limits: %d moves at a time, %d for each node, %s.\n",
		plural(len(moves.Moves), "move", "moves"), waiting,
		limits.MaxConcurrentMoves, limits.MaxConcurrentMovesPerNode, throttleText(limits.Throttle))
	return err
}

// quietPolls is how many consecutive polls must find no moves before --watch ends.
const quietPolls = 3

// watch displays moves until none is in progress or about to start, and then explains what remains undone.
func (c *movesListCommand) watch(ctx context.Context, t *terminal, cluster *admin.Client) error {
	display := newMoveDisplay(t.out)
	plan, err := waitForMoves(ctx, cluster, display)
	display.close()
	if err != nil {
		return err
	}

	printObstacles(t, plan)
	summary := "No moves left."
	if len(plan.Moves) > 0 {
		summary = planSummary(plan)
	}
	_, err = fmt.Fprintln(t.out, summary)
	return err
}

// waitForMoves updates the display until quietPolls consecutive polls have found no moves, and returns the last plan.
func waitForMoves(ctx context.Context, cluster *admin.Client, display *moveDisplay) (plan *mapjson.Plan, _ error) {
	for quiet := 0; quiet < quietPolls; {
		moves, err := cluster.Moves(ctx)
		if err != nil {
			return nil, err
		}
		display.update(moves)

		// Planned moves count too if they may start, because the throttle may merely be delaying the next one.
		left := len(moves.Moves)
		if left == 0 {
			if plan, err = cluster.Plan(ctx); err != nil {
				return nil, err
			}
			if allowsNewMoves(moves.Rebalance) {
				left = plan.InProgress + len(plan.Moves)
			}
		}

		if left == 0 {
			quiet++
		} else {
			quiet = 0
		}
		if !wait.Sleep(ctx, pollInterval) {
			return nil, ctx.Err()
		}
	}
	return plan, nil
}

func allowsNewMoves(s partition.RebalanceSettings) bool {
	return !s.Paused && s.MaxConcurrentMoves > 0 && s.MaxConcurrentMovesPerNode > 0
}

// nothingCopied is the progressText of a move that is not copying anything.
const nothingCopied = "-"

// progressText describes how much of the snapshot or the log the incoming replica has received.
func progressText(move mapjson.Move) string {
	if move.Step != mapjson.StepCopy {
		return nothingCopied
	}

	p := move.Progress
	switch {
	case p.WaitReason != "":
		return p.WaitReason
	case p.TotalBytes > 0:
		return fmt.Sprintf("%v of %v", byteSize(p.CopiedBytes), byteSize(p.TotalBytes))
	case p.CommittedSequence > 0:
		return fmt.Sprintf("%d of %d entries", p.DurableSequence, p.CommittedSequence)
	}
	return nothingCopied
}

type movesCancelCommand struct {
	adminFlags
	Partitions []string `arg:"" optional:"" help:"Partitions whose moves are cancelled, such as 5 or partition-5. By default, all moves are cancelled."`
}

// Run cancels moves.
func (c *movesCancelCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	partitions := make([]partition.ID, len(c.Partitions))
	for i, name := range c.Partitions {
		id, err := partition.ParseID(name)
		if err != nil {
			return usageError(err)
		}
		partitions[i] = id
	}

	result, err := cluster.CancelMoves(ctx, partitions...)
	if err != nil {
		return err
	}
	return c.printResult(t, result, "Cancelled. For 10 minutes, the destination nodes get only replicas "+
		"that no other node can take. To stop all moves: holdfast moves pause")
}

type movesPauseCommand struct{ adminFlags }

// Run pauses rebalancing.
func (c *movesPauseCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.ChangeRebalancing(ctx, partition.RebalanceChange{Paused: new(true)})
	if err != nil {
		return err
	}
	return c.printResult(t, result, "Paused: no new moves start. Moves in progress finish.")
}

type movesResumeCommand struct{ adminFlags }

// Run resumes rebalancing.
func (c *movesResumeCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.ChangeRebalancing(ctx, partition.RebalanceChange{Paused: new(false)})
	if err != nil {
		return err
	}
	return c.printResult(t, result, "Resumed: new moves start when they are needed.")
}

type movesThrottleCommand struct {
	adminFlags
	Rate                      rateLimit `arg:"" placeholder:"SIZE" limit:"at least 64KiB, or 0 for no limit" help:"Maximum rebalancing traffic per node and second, such as 32MiB. holdfast moves shows the current rate."`
	MaxConcurrentMoves        int       `env:"-" placeholder:"N" default:"-1" help:"Also limit the moves in progress in the cluster. -1 keeps the current limit."`
	MaxConcurrentMovesPerNode int       `env:"-" placeholder:"N" default:"-1" help:"Also limit the moves in progress for each node. -1 keeps the current limit."`
}

// keepMoveLimit is the default of both --max-concurrent-moves flags. It cannot be 0, which is a valid limit.
const keepMoveLimit = -1

// Run sets the limits on moves.
func (c *movesThrottleCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	if lowest := min(c.MaxConcurrentMoves, c.MaxConcurrentMovesPerNode); lowest < keepMoveLimit {
		return usageErrorf("a limit of %d moves: want 0 or more, or -1 for no change", lowest)
	}

	change := partition.RebalanceChange{Throttle: new(int64(c.Rate))}
	text := "New limits: " + throttleText(int64(c.Rate))
	if c.MaxConcurrentMoves != keepMoveLimit {
		change.MaxConcurrentMoves = &c.MaxConcurrentMoves
		text += fmt.Sprintf(", %d moves at a time", c.MaxConcurrentMoves)
	}
	if c.MaxConcurrentMovesPerNode != keepMoveLimit {
		change.MaxConcurrentMovesPerNode = &c.MaxConcurrentMovesPerNode
		text += fmt.Sprintf(", %d for each node", c.MaxConcurrentMovesPerNode)
	}

	result, err := cluster.ChangeRebalancing(ctx, change)
	if err != nil {
		return err
	}
	return c.printResult(t, result, text+".")
}

// throttleText describes a limit in bytes per second, where 0 means no limit.
func throttleText(throttle int64) string {
	if throttle == 0 {
		return "no limit on traffic"
	}
	return fmt.Sprintf("%v/s from each node", byteSize(throttle))
}
