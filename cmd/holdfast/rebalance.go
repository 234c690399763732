package main

import (
	"context"
	"fmt"
	"text/tabwriter"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type planCommand struct {
	serverFlags
}

// Run shows the planned moves.
func (c *planCommand) Run(ctx context.Context, t *terminal) error {
	var plan mapjson.Plan
	if err := c.getFromCoordinators(ctx, "/v1/plan", &plan); err != nil {
		return err
	}
	if c.JSON {
		return printJSON(t.out, plan)
	}
	for _, v := range plan.Moves {
		fmt.Fprintf(t.out, "%v (%s)\n", v, v.Reason)
	}
	text := plural(len(plan.Moves), "move", "moves") + " planned"
	if len(plan.Moves) == 0 {
		text = "Nothing to move: the cluster is balanced"
	}
	if plan.Underway > 0 {
		text += fmt.Sprintf(", %d in progress", plan.Underway)
	}
	if plan.Paused {
		text += "; moves are paused: holdfast resume ends the pause"
	}
	_, err := fmt.Fprintln(t.out, text+".")
	return err
}

type movesCommand struct {
	List   movesListCommand   `cmd:"" default:"withargs" help:"List the moves in progress."`
	Cancel movesCancelCommand `cmd:"" help:"Cancel moves in progress, and delete their unfinished replicas."`
}

type movesListCommand struct {
	serverFlags
	Watch bool `short:"w" help:"Show the moves until none is left."`
}

// Run lists the moves.
func (c *movesListCommand) Run(ctx context.Context, t *terminal) error {
	if c.Watch {
		return c.watch(ctx, t)
	}
	moves, err := c.moves(ctx)
	if err != nil {
		return err
	}
	if c.JSON {
		return printJSON(t.out, moves)
	}
	table := tabwriter.NewWriter(t.out, 0, 0, 2, ' ', 0)
	if len(moves.Moves) > 0 {
		fmt.Fprintln(table, "PARTITION\tFROM\tTO\tSTEP\tPROGRESS\tREASON")
	}
	for _, v := range moves.Moves {
		to := v.To
		if v.Primary != "" {
			to = v.Primary
		}
		progress := progressText(v)
		if v.StuckReason != "" {
			progress += ", stuck: " + v.StuckReason
		}
		fmt.Fprintf(table, "%v\t%s\t%s\t%s\t%s\t%s\n", v.Partition, dash(string(v.From)), dash(string(to)), v.Step, progress, v.Reason)
	}
	if err := table.Flush(); err != nil {
		return err
	}
	r := moves.Rebalance
	paused := ""
	if r.Paused {
		paused = " New moves are paused: holdfast resume ends the pause."
	}
	_, err = fmt.Fprintf(t.out, "%s in progress.%s Limits: %d moves at a time, %d for each node, %s.\n",
		plural(len(moves.Moves), "move", "moves"), paused, r.MaxConcurrentMoves, r.MaxConcurrentMovesPerNode, throttleText(r.Throttle))
	return err
}

func (f serverFlags) moves(ctx context.Context) (moves mapjson.Moves, err error) {
	err = f.getFromCoordinators(ctx, "/v1/moves", &moves)
	return moves, err
}

// progressText describes how much of the snapshot or of the log the incoming replica has; "-" if the
// move copies nothing.
func progressText(v mapjson.Move) string {
	p := v.Progress
	switch {
	case v.Step != mapjson.StepCopy:
	case p.WaitReason != "":
		return p.WaitReason
	case p.TotalBytes > 0:
		return fmt.Sprintf("%v of %v", byteSize(p.CopiedBytes), byteSize(p.TotalBytes))
	case p.CommittedSequence > 0:
		return fmt.Sprintf("%d of %d entries", p.DurableSequence, p.CommittedSequence)
	}
	return "-"
}

type movesCancelCommand struct {
	adminFlags
	Partitions []string `arg:"" optional:"" help:"Partitions whose moves are cancelled, such as 5 or partition-5. Without any: all."`
}

// Run cancels moves.
func (c *movesCancelCommand) Run(ctx context.Context, t *terminal) error {
	partitions := make([]partition.ID, len(c.Partitions))
	for i, name := range c.Partitions {
		id, err := partition.ParseID(name)
		if err != nil {
			return usageError(err)
		}
		partitions[i] = id
	}
	var done coordinator.AdminResult
	if err := c.apply(ctx, "/v1/moves/cancel", map[string]any{"partitions": partitions}, &done); err != nil {
		return err
	}
	if c.JSON {
		return printJSON(t.out, done)
	}
	_, err := fmt.Fprintln(t.out, "Cancelled. For 10 minutes, the destination nodes get only replicas that no other node can take. To stop all moves: holdfast pause")
	return err
}

// changeRebalance changes some of the settings for moves, and prints the result.
func (f adminFlags) changeRebalance(ctx context.Context, t *terminal, change partition.RebalanceChange, result string) error {
	var done coordinator.AdminResult
	if err := f.apply(ctx, "/v1/rebalance", change, &done); err != nil {
		return err
	}
	if f.JSON {
		return printJSON(t.out, done)
	}
	_, err := fmt.Fprintln(t.out, result)
	return err
}

type pauseCommand struct{ adminFlags }

// Run pauses rebalancing.
func (c *pauseCommand) Run(ctx context.Context, t *terminal) error {
	return c.changeRebalance(ctx, t, partition.RebalanceChange{Paused: new(true)}, "Paused: no new moves start. Moves in progress finish.")
}

type resumeCommand struct{ adminFlags }

// Run ends a pause.
func (c *resumeCommand) Run(ctx context.Context, t *terminal) error {
	return c.changeRebalance(ctx, t, partition.RebalanceChange{Paused: new(false)}, "Resumed: new moves start when they are needed.")
}

type throttleCommand struct {
	adminFlags
	Rate                      string `arg:"" limit:"at least 64KiB, or 0 for no limit" help:"Bytes that each node sends for moves in a second, such as 32MiB. holdfast moves shows the current rate."`
	MaxConcurrentMoves        int    `placeholder:"N" default:"-1" help:"Also limit the moves in progress in the cluster. -1: no change."`
	MaxConcurrentMovesPerNode int    `placeholder:"N" default:"-1" help:"Also limit the moves in progress for each node. -1: no change."`
}

// Run sets the limits on moves.
func (c *throttleCommand) Run(ctx context.Context, t *terminal) error {
	var rate byteSize
	if c.Rate != "0" {
		if err := rate.UnmarshalText([]byte(c.Rate)); err != nil {
			return usageError(fmt.Errorf("rate: %w; or 0 for no limit", err))
		}
	}
	change := partition.RebalanceChange{Throttle: new(int64(rate))}
	result := "New limits: " + throttleText(int64(rate))
	if c.MaxConcurrentMoves >= 0 {
		change.MaxConcurrentMoves = &c.MaxConcurrentMoves
		result += fmt.Sprintf(", %d moves at a time", c.MaxConcurrentMoves)
	}
	if c.MaxConcurrentMovesPerNode >= 0 {
		change.MaxConcurrentMovesPerNode = &c.MaxConcurrentMovesPerNode
		result += fmt.Sprintf(", %d for each node", c.MaxConcurrentMovesPerNode)
	}
	return c.changeRebalance(ctx, t, change, result+".")
}

func throttleText(throttle int64) string {
	if throttle == 0 {
		return "no limit on traffic"
	}
	return fmt.Sprintf("%v/s from each node", byteSize(throttle))
}
